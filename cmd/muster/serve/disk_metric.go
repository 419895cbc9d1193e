package serve

import (
	"github.com/prometheus/client_golang/prometheus"

	"muster/internal/health"
)

// registerDisk exports the state of a node's disk.
func registerDisk(reg *prometheus.Registry, disk func() health.Disk) {
	gauge := func(name, help string, value func(health.Disk) float64) {
		options := prometheus.GaugeOpts{Name: name, Help: help, ConstLabels: prometheus.Labels{"server": disk().Node}}
		reg.MustRegister(prometheus.NewGaugeFunc(options, func() float64 { return value(disk()) }))
	}
	oneIf := map[bool]float64{true: 1}
	gauge("muster_disk_free_bytes", "Free space on the disk of the node's store.", func(d health.Disk) float64 { return float64(d.Free) })
	gauge("muster_disk_nearly_full", "1 while that disk is low on space or inodes, else 0.", func(d health.Disk) float64 { return oneIf[d.NearlyFull()] })
	gauge("muster_disk_failed", "1 from a failed write to that disk until the node restarts, else 0.", func(d health.Disk) float64 { return oneIf[d.Failure != ""] })
}
