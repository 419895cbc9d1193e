package glance

import (
	"cmp"
	"fmt"
	"slices"

	"muster/internal/health"
	"muster/runtime/spec"
)

// stateDiskFailed is the state of a node that stores nothing, because a write to its disk failed.
const stateDiskFailed = "disk failed"

// disks summarizes the disks of the nodes of `muster server`, for the storage section. It is empty
// on other NATS servers.
func (s *survey) disks() (sum spec.Summary) {
	var disks []health.Disk
	for _, r := range s.reports {
		if r.Disk != nil {
			disks = append(disks, *r.Disk)
		}
	}
	if len(disks) == 0 {
		return sum
	}
	slices.SortFunc(disks, func(a, b health.Disk) int { return cmp.Compare(a.Node, b.Node) })
	for _, d := range disks {
		f := spec.Finding{Name: d.Node, State: "disk with room", Grade: spec.Healthy, More: fmt.Sprintf("df -h %q # on %s", d.Path, d.Node)}
		switch {
		case d.Failure != "":
			f.State, f.Grade, f.Detail = stateDiskFailed, spec.Faulty, d.Problem()
		case d.NearlyFull():
			f.State, f.Grade = "disk nearly full", spec.Faulty
			f.Detail = d.Room() + ", and a node with a full disk stores nothing; free or enlarge the disk, and delete nothing in the store"
		case d.Size == 0:
			f.State, f.Grade, f.Detail = stateUnchecked, spec.InProgress, d.Room()
		}
		sum.Add(f)
	}
	for _, server := range health.Assess(s.streams()).Servers {
		if server.State != health.Missing && s.diskOf(server.Name) == nil {
			sum.Add(spec.Finding{
				Name: server.Name, State: stateUnchecked, Grade: spec.InProgress, More: replicaListCommand,
				Detail: "it does not report its disk; if it runs an older release, upgrade it",
			})
		}
	}
	return sum
}

// diskOf returns the disk of a NATS server, or nil if no replica has reported it.
func (s *survey) diskOf(server string) *health.Disk {
	for _, r := range s.reports {
		if r.Disk != nil && r.Disk.Node == server {
			return r.Disk
		}
	}
	return nil
}

// diskHeadline returns the summary's headline if a disk has failed, which would explain the
// problems in the other sections. Otherwise it returns "".
func (p Summary) diskHeadline() string {
	var nodes []string
	for _, s := range p.Sections {
		for _, f := range s.Findings {
			if s.Title == storageTitle && s.Blind == nil && f.State == stateDiskFailed {
				nodes = append(nodes, f.Name)
			}
		}
	}
	switch len(nodes) {
	case 0:
		return ""
	case 1:
		return "Node " + nodes[0] + " cannot write to its disk"
	}
	return fmt.Sprintf("%d nodes cannot write to their disks", len(nodes))
}
