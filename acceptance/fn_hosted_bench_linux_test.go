package acceptance

import (
	"fmt"
	"os"
	"strconv"
	"strings"
	"testing"
	"time"
)

// processUsage returns the CPU time and the resident megabytes of a process and its children.
func processUsage(pid int) (cpu time.Duration, megabytes float64) {
	entries, _ := os.ReadDir("/proc")
	for _, entry := range entries {
		stat, _ := os.ReadFile("/proc/" + entry.Name() + "/stat")
		_, rest, _ := strings.Cut(string(stat), ") ")
		fields := strings.Fields(rest)
		if len(fields) < 22 || entry.Name() != strconv.Itoa(pid) && fields[1] != strconv.Itoa(pid) {
			continue
		}
		for _, field := range fields[11:15] { // its own time, and that of the children that have ended
			ticks, _ := strconv.Atoi(field)
			cpu += time.Duration(ticks) * 10 * time.Millisecond
		}
		pages, _ := strconv.Atoi(fields[21])
		megabytes += float64(pages*os.Getpagesize()) / 1e6
	}
	return cpu, megabytes
}

// BenchmarkIdleFunctions measures what 100 deployed functions without work add to each node, and how
// long the first request to one of them takes. Run it with -benchtime 1x.
func BenchmarkIdleFunctions(b *testing.B) {
	const functions, window = 100, 20 * time.Second
	for _, size := range []int{1, 3} {
		b.Run(fmt.Sprint("nodes=", size), func(b *testing.B) {
			c := startServerCluster(b, size)
			measure := func(settle time.Duration) (percent, megabytes float64) {
				<-time.After(settle)
				for _, sign := range []float64{-1, 1} {
					for _, n := range c.nodes {
						cpu, resident := processUsage(n.cmd.Process.Pid)
						percent, megabytes = percent+sign*100*cpu.Seconds()/window.Seconds(), megabytes+max(sign, 0)*resident
					}
					<-time.After(time.Duration(max(-sign, 0)) * window)
				}
				return percent / float64(size), megabytes / float64(size)
			}
			cpuBefore, memoryBefore := measure(10 * time.Second)
			nc := c.connect(c.login("operator"))
			for i := range functions {
				c.asAdmin("function", "deploy", c.writeFile("index.js", counterSource(fmt.Sprint("f", i), 1, "")))
				addOnce(b, nc, fmt.Sprint("f", i), "k")
			}
			cpu, memory := measure(40 * time.Second)
			var slowest time.Duration
			for i := 0; i < functions; i += 10 {
				began := time.Now()
				addOnce(b, nc, fmt.Sprint("f", i), "k")
				slowest = max(slowest, time.Since(began))
			}
			b.ReportMetric(cpu-cpuBefore, "added-%core")
			b.ReportMetric(memory-memoryBefore, "added-MB")
			b.ReportMetric(float64(slowest.Milliseconds()), "slowest-first-ms")
		})
	}
}

// coresDuring returns the percentage of a core that each node and its children use while work runs.
func (c *serverCluster) coresDuring(work func()) []float64 {
	before := make([]time.Duration, len(c.nodes))
	for i, n := range c.nodes {
		before[i], _ = processUsage(n.cmd.Process.Pid)
	}

	began := time.Now()
	work()
	elapsed := time.Since(began)

	percents := make([]float64, len(c.nodes))
	for i, n := range c.nodes {
		cpu, _ := processUsage(n.cmd.Process.Pid)
		percents[i] = 100 * (cpu - before[i]).Seconds() / elapsed.Seconds()
	}
	return percents
}

// BenchmarkManyFunctions measures what 30 functions add to each node if each is called every 13 s, which is
// too often for it to become idle. Run it with -benchtime 1x.
func BenchmarkManyFunctions(b *testing.B) {
	const functions, period = 30, 13 * time.Second
	for _, size := range []int{1, 3} {
		b.Run(fmt.Sprint("nodes=", size), func(b *testing.B) {
			c := startServerCluster(b, size)
			nc := c.connect(c.login("operator"))
			<-time.After(5 * time.Second)
			empty := c.coresDuring(func() { <-time.After(period) })

			for i := range functions {
				c.asAdmin("function", "deploy", c.writeFile("index.js", counterSource(fmt.Sprint("f", i), 1, "")))
			}
			tick := time.Tick(period / functions)
			call := func(rounds int) {
				for i := range rounds * functions {
					<-tick
					addOnce(b, nc, fmt.Sprint("f", i%functions), "k")
				}
			}
			call(2)
			loaded := c.coresDuring(func() { call(3) })

			var sum, most float64
			for i := range loaded {
				added := loaded[i] - empty[i]
				sum += added
				most = max(most, added)
			}
			b.ReportMetric(sum/float64(size), "mean-added-%core")
			b.ReportMetric(most, "most-added-%core")
		})
	}
}
