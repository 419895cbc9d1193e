package acceptance

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"muster/client"
	"muster/internal/testing/tier"
	"muster/runtime/natstest"
	"muster/wire"
)

// recoverWithin is how soon changes must work again once a disk has been freed.
const recoverWithin = 30 * time.Second

// smallDisk is a tmpfs in a mount namespace of its own, which vanishes with the test's process.
type smallDisk struct {
	t      *testing.T
	holder string // pid of the process that keeps the namespace alive
	mount  string // the mount point, as processes in the namespace see it
	dir    string // the same directory, as the test sees it
}

func newSmallDisk(t *testing.T, mount string) *smallDisk {
	t.Helper()
	if err := os.MkdirAll(mount, 0o700); err != nil {
		t.Fatal(err)
	}
	holder := exec.Command("unshare", "-Urm", "sh", "-c", `mount -t tmpfs -o size=96m,nr_inodes=4000 tmpfs "$0" && echo && exec cat`, mount)
	stdin, inErr := holder.StdinPipe()
	stdout, outErr := holder.StdoutPipe()
	_, pathErr := exec.LookPath("nsenter")
	err := errors.Join(inErr, outErr, pathErr)
	if err == nil {
		err = holder.Start()
	}
	if err == nil {
		t.Cleanup(func() { stdin.Close(); _ = holder.Wait() })
		_, err = stdout.Read(make([]byte, 1))
	}
	if err != nil {
		t.Skipf("a small disk needs unshare, nsenter and the right to create a user namespace: %v", err)
	}
	pid := strconv.Itoa(holder.Process.Pid)
	return &smallDisk{t, pid, mount, filepath.Join("/proc", pid, "root", mount)}
}

// launch starts muster in the disk's namespace.
func (d *smallDisk) launch(args ...string) *program {
	p := newProgram(d.t, args...)
	inside := exec.Command("nsenter", append([]string{"--target", d.holder, "--user", "--mount", "--preserve-credentials", musterBinary()}, args...)...)
	p.cmd.Path, p.cmd.Args = inside.Path, inside.Args
	p.start()
	return p
}

// fill takes all the space but for the given number of bytes.
func (d *smallDisk) fill(leave int64) {
	d.t.Helper()
	f, err := os.OpenFile(filepath.Join(d.dir, "filler"), os.O_CREATE|os.O_WRONLY|os.O_APPEND, 0o600)
	if err != nil {
		d.t.Fatal(err)
	}
	defer f.Close()
	for block := make([]byte, 1<<20); err == nil; {
		var fs syscall.Statfs_t
		if err = syscall.Statfs(d.dir, &fs); err == nil && leave > 0 && int64(fs.Bavail)*fs.Bsize <= leave {
			return
		} else if err == nil {
			_, err = f.Write(block)
		}
	}
	if !errors.Is(err, syscall.ENOSPC) {
		d.t.Fatal(err)
	}
}

// useUpInodes leaves space, but none for another file.
func (d *smallDisk) useUpInodes() {
	d.t.Helper()
	var err error
	for i := 0; err == nil; i++ {
		err = os.MkdirAll(filepath.Join(d.dir, "filler", strconv.Itoa(i)), 0o700)
	}
	if !errors.Is(err, syscall.ENOSPC) {
		d.t.Fatal(err)
	}
}

func (d *smallDisk) free() {
	d.t.Helper()
	if err := os.RemoveAll(filepath.Join(d.dir, "filler")); err != nil {
		d.t.Fatal(err)
	}
}

// restartAsUnit waits for node i to exit, and restarts it as deploy/systemd/muster-server.service
// would. It fails the test if that unit could give up.
func (d *smallDisk) restartAsUnit(c *serverCluster, i int) {
	d.t.Helper()
	unit := map[string]string{}
	for _, line := range readLines(d.t, "../deploy/systemd/muster-server.service") {
		key, value, _ := strings.Cut(line, "=")
		unit[key] = value
	}
	code := strconv.Itoa(c.nodes[i].waitExit(recoverWithin))
	pause, err := time.ParseDuration(unit["RestartSec"] + "s")
	if err != nil || unit["Restart"] != "always" || unit["StartLimitIntervalSec"] != "0" || slices.Contains(strings.Fields(unit["RestartPreventExitStatus"]), code) {
		d.t.Fatalf("the unit may not restart a node that exits with %s: %v", code, unit)
	}
	<-time.After(pause)
	c.nodes[i] = d.launch(c.nodeArgs(i)...)
}

// waitStatusShows waits until muster status needs attention and shows each of the texts.
func waitStatusShows(t *testing.T, user string, texts ...string) {
	t.Helper()
	retry(t, "status", func(context.Context) (bool, error) {
		out, err := runQuietly("status", "--context", user)
		out = strings.Join(strings.Fields(out), " ")
		if err == nil || strings.Contains(out, "% of") || slices.ContainsFunc(texts, func(s string) bool { return !strings.Contains(out, s) }) {
			return false, fmt.Errorf("want a failure with %q and no share of a limit, got: %s", texts, out)
		}
		return true, nil
	})
}

// waitFailed waits until status, /readyz and the metrics all name the disk of node i.
func (d *smallDisk) waitFailed(c *serverCluster, i int, operator, room string) {
	d.t.Helper()
	waitStatusShows(d.t, operator, "Node "+c.hosts[i]+" cannot write to its disk", c.store(i)+" has ", room, "no space left on device")
	if status, body := c.nodes[i].get("/readyz"); status != 503 || !strings.Contains(body, c.store(i)+" has ") {
		d.t.Errorf("readyz: %d\n%s", status, body)
	}
	_, metrics := c.nodes[i].get("/metrics")
	for _, name := range regexp.MustCompile(`muster_disk_\w+`).FindAllString(strings.Join(readLines(d.t, "../deploy/prometheus/alerts.yml"), "\n"), -1) {
		want := fmt.Sprintf("\n%s{server=%q} ", name, c.hosts[i])
		if !strings.HasSuffix(name, "_bytes") {
			want += "1\n"
		}
		if !strings.Contains(metrics, want) {
			d.t.Errorf("the metrics lack %q", want)
		}
	}
}

// freeAndRecover frees the disk of node i, and checks that changes work again in time.
func (d *smallDisk) freeAndRecover(c *serverCluster, i int, load *changeLoad) {
	d.t.Helper()
	d.free()
	freed := time.Now()
	d.restartAsUnit(c, i)
	load.waitMore(d.t, 20)
	took := time.Since(freed)
	if d.t.Logf("changes work %v after the disk was freed", took); took > recoverWithin {
		d.t.Errorf("want at most %v", recoverWithin)
	}
	c.nodes[i].waitReady()
}

// startOnSmallDisks starts a cluster in which each node has a small disk.
func startOnSmallDisks(t *testing.T, size int) (c *serverCluster, disks []*smallDisk) {
	t.Helper()
	c = newServerCluster(t, size, nodePorts(t))
	for i := range size {
		disks = append(disks, newSmallDisk(t, c.store(i)))
		c.nodes[i] = disks[i].launch(c.nodeArgs(i)...)
	}
	c.waitReady()
	// The test reads the admin's context at the path that it has in the namespace.
	for _, name := range []string{"admin.json", "admin.nk", "admin.crt"} {
		c.writeFile("n1/"+name, strings.Join(readLines(t, filepath.Join(disks[0].dir, name)), "\n"))
	}
	return c, disks
}

func TestServerDisk_OneNode(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	c, disks := startOnSmallDisks(t, 1)
	d := disks[0]
	operator := c.login("operator")
	load := startChangeLoad(t, c.connect(operator, nats.MaxReconnects(-1)), 10*time.Millisecond)
	load.waitMore(t, 50)
	d.fill(12 << 20)
	waitStatusShows(t, operator, c.hosts[0]+" disk nearly full "+c.store(0)+" has ")
	load.waitMore(t, 50)

	d.fill(0)
	d.waitFailed(c, 0, operator, "of 96 MiB free")
	d.freeAndRecover(c, 0, load)

	d.useUpInodes()
	d.waitFailed(c, 0, operator, " inodes")
	d.freeAndRecover(c, 0, load)
	load.stop()
	checkStored(t, c.connect(c.admin(0)), load.acked())
	if out, _ := runQuietly("status", "--context", operator); !strings.Contains(out, "1 disk with room") {
		t.Errorf("status of the freed disk:\n%s", out)
	}
}

// Opening a stream can need a write, and nats-server deletes the stream if that fails.
func TestServerDisk_StartWhileFull(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	c, disks := startOnSmallDisks(t, 1)
	d := disks[0]
	operator := c.login("operator")
	load := startChangeLoad(t, c.connect(operator, nats.MaxReconnects(-1)), 0)
	load.waitMore(t, 1500) // more than the history of the hive "hot"
	c.nodes[0].freeze()
	d.fill(0)
	c.stop(0, syscall.SIGKILL)
	before := filesUnder(t, filepath.Join(d.dir, "data", "jetstream"))
	d.restartAsUnit(c, 0)
	d.waitFailed(c, 0, operator, "of 96 MiB free")
	if !maps.Equal(before, filesUnder(t, filepath.Join(d.dir, "data", "jetstream"))) {
		t.Error("a start on a full disk changed the streams' files")
	}
	d.freeAndRecover(c, 0, load)
	load.stop()
	checkStored(t, c.connect(c.admin(0)), load.acked())
}

// The full node is the preferred writer, and leads the declarations and the events.
func TestServerDisk_OneOfThree(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	c, disks := startOnSmallDisks(t, 3)
	full := -1
	natstest.Eventually(t, startLimit, "one node is the preferred writer", func() bool {
		full = slices.IndexFunc(c.nodes, func(p *program) bool { return preferredWriters([]*program{p}) == 1 })
		return full >= 0 && preferredWriters(c.nodes) == 1
	})
	d, operator, admin := disks[full], c.login("operator"), c.connect(c.admin(0), c.onlyNode((full+1)%3))
	c.startHive("h1", "--token", c.asAdmin("user", "add", "hive:h1"))
	for _, stream := range []string{wire.BucketStream(wire.BucketWanted), wire.StreamEvents} {
		moveLeader(t, admin, stream, c.hosts[full])
	}
	load := startChangeLoad(t, c.connect(operator, nats.MaxReconnects(-1)), 20*time.Millisecond)
	load.waitMore(t, 50)

	// Callers are served through every node, and so are the functions of the full one.
	checkServing := func(agent string) {
		t.Helper()
		for i := range c.nodes {
			nc := retry(t, "connect", func(context.Context) (*nats.Conn, error) { return client.Connect(operator, c.onlyNode(i)) })
			createAgent(t, nc, "h1", fmt.Sprint(agent, i), pidWriter)
			nc.Close()
		}
		waitHive(t, admin, "h1", isInSync)
		for i := range 50 { // none may fail
			ctx, cancel := context.WithTimeout(t.Context(), startLimit)
			_, err := client.Declare(admin).Set(ctx, "steady", fmt.Sprint(agent, i), wire.Set{State: wire.Up})
			if cancel(); err != nil {
				t.Fatal(err)
			}
		}
	}
	d.fill(0)
	filled := time.Now()
	natstest.Eventually(t, startLimit, "the node notices", func() bool { return strings.Contains(c.nodes[full].err.String(), "cannot write to its disk") })
	load.waitMore(t, 50)
	t.Logf("changes work %v after the leader's disk filled", time.Since(filled))
	d.waitFailed(c, full, operator, "of 96 MiB free")
	checkServing("full")

	c.stop(full, syscall.SIGKILL)
	d.restartAsUnit(c, full)
	d.waitFailed(c, full, operator, "of 96 MiB free")
	checkServing("restarted")

	d.freeAndRecover(c, full, load)
	c.waitReplicated(operator)
	load.stop()
	moveLeader(t, admin, wire.BucketStream(wire.BucketWanted), c.hosts[full]) // so that its copy is checked
	checkStored(t, admin, load.acked())
}

// Every node stores the same data, so their disks tend to fill together.
func TestServerDisk_AllThree(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	c, disks := startOnSmallDisks(t, 3)
	operator := c.login("operator")
	load := startChangeLoad(t, c.connect(operator, nats.MaxReconnects(-1)), 20*time.Millisecond)
	load.waitMore(t, 50)
	for _, d := range disks {
		d.fill(0)
	}
	waitStatusShows(t, operator, "3 nodes cannot write to their disks", c.store(0)+" has ", c.store(1)+" has ", c.store(2)+" has ")
	disks[0].free()
	disks[0].restartAsUnit(c, 0)
	disks[1].freeAndRecover(c, 1, load)
	load.stop()
	checkStored(t, c.connect(c.admin(0)), load.acked())
}

// moveLeader makes a server the leader of a stream.
func moveLeader(t *testing.T, admin *nats.Conn, stream, server string) {
	t.Helper()
	js, err := jetstream.New(admin)
	if err != nil {
		t.Fatal(err)
	}
	retry(t, "move the leader of "+stream, func(ctx context.Context) (bool, error) {
		s, err := js.Stream(ctx, stream)
		if err != nil || s.CachedInfo().Cluster.Leader == server {
			return true, err
		}
		_, err = admin.RequestWithContext(ctx, "$JS.API.STREAM.LEADER.STEPDOWN."+stream, fmt.Appendf(nil, `{"placement":{"preferred":%q}}`, server))
		return false, errors.Join(errors.New("another server leads"), err)
	})
}
