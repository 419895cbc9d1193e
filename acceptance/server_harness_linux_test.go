package acceptance

import (
	"cmp"
	"context"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/nats-io/nats.go"

	"muster/client"
	"muster/runtime/natstest"
	"muster/wire"
)

// serverCluster is one or three `muster server` processes, with their stores in one directory.
type serverCluster struct {
	t      testing.TB
	dir    string
	hosts  []string // host:port of each node
	secret string   // file for --secret-file; "" for none
	nodes  []*program
	binary string // the muster that runs nodes, hives and commands; "" for the current one
}

// nodePorts reserves three consecutive client ports, and the route ports 2000 above them.
func nodePorts(t testing.TB) int {
	t.Helper()
	for range 100 {
		first, reserved := natstest.Ports(t, 3), 0
		for ; reserved < 3 && first < 30000; reserved++ {
			address := fmt.Sprint("127.0.0.1:", first+2000+reserved)
			lock, err := net.ListenPacket("udp", address) // the lock that natstest uses too
			if err != nil {
				break
			}
			t.Cleanup(func() { lock.Close() })
		}
		if reserved == 3 {
			return first
		}
	}
	t.Fatal("no free route ports")
	return 0
}

// newServerCluster prepares a cluster whose first node has the given port. It starts nothing.
func newServerCluster(t testing.TB, size, firstPort int) *serverCluster {
	t.Helper()
	c := &serverCluster{t: t, dir: t.TempDir(), nodes: make([]*program, size)}
	for i := range size {
		c.hosts = append(c.hosts, fmt.Sprint("127.0.0.1:", firstPort+i))
	}
	if size > 1 {
		c.secret = c.writeFile("secret", c.must("server", "keygen"))
	}
	return c
}

// startServerCluster starts a cluster and waits until every node is ready.
func startServerCluster(t testing.TB, size int) *serverCluster {
	t.Helper()
	c := newServerCluster(t, size, nodePorts(t))
	for i := range size {
		c.start(i)
	}
	c.waitReady()
	return c
}

func (c *serverCluster) path(name string) string { return filepath.Join(c.dir, name) }
func (c *serverCluster) store(i int) string      { return c.path(fmt.Sprint("n", i+1)) }

// admin returns the context of node i's admin.
func (c *serverCluster) admin(i int) string { return filepath.Join(c.store(i), "admin.json") }

func (c *serverCluster) writeFile(name, text string) string {
	c.t.Helper()
	if err := os.WriteFile(c.path(name), []byte(text), 0o600); err != nil {
		c.t.Fatal(err)
	}
	return c.path(name)
}

// nodeArgs returns the command line of node i.
func (c *serverCluster) nodeArgs(i int, extra ...string) []string {
	args := []string{"server", "--host", c.hosts[i], "--store", c.store(i), "--http", "127.0.0.1:0", "--dns", "127.0.0.1:0"}
	if len(c.hosts) > 1 {
		args = append(args, "--peers", strings.Join(c.hosts, ","))
	}
	if c.secret != "" {
		args = append(args, "--secret-file", c.secret)
	}
	return append(args, extra...)
}

func (c *serverCluster) launch(args ...string) *program {
	c.t.Helper()
	p := newProgram(c.t, args...)
	p.cmd.Path = cmp.Or(c.binary, p.cmd.Path)
	p.start()
	return p
}

func (c *serverCluster) start(i int, extra ...string) *program {
	c.nodes[i] = c.launch(c.nodeArgs(i, extra...)...)
	return c.nodes[i]
}

// clusterLimit is how long a cluster may take to recover on a busy machine.
const clusterLimit = 3 * startLimit

func (c *serverCluster) waitReady() {
	c.t.Helper()
	for _, n := range c.nodes {
		natstest.Eventually(c.t, clusterLimit, "a node is ready or exits", func() bool { return readyLine.MatchString(n.out.String()) || !n.running() })
		n.waitReady()
	}
}

// stop sends a signal to node i and waits for it to exit. After SIGTERM it must exit with 0.
func (c *serverCluster) stop(i int, s syscall.Signal) {
	c.t.Helper()
	c.nodes[i].signal(s)
	if code := c.nodes[i].waitExit(startLimit); s == syscall.SIGTERM && code != 0 {
		c.t.Fatalf("node %d exited with %d", i+1, code)
	}
}

// restoreBackup replaces a cluster of one node with a restore of the file "backup".
func (c *serverCluster) restoreBackup() {
	c.t.Helper()
	c.stop(0, syscall.SIGTERM)
	secret, err := os.ReadFile(c.store(0) + "/secret")
	if err != nil || os.RemoveAll(c.store(0)) != nil {
		c.t.Fatal(err)
	}
	c.start(0, "--restore", c.path("backup"), "--secret-file", c.writeFile("secret", string(secret))).waitReady()
}

// run runs a muster command to its end.
func (c *serverCluster) run(args ...string) *program {
	c.t.Helper()
	p := c.launch(args...)
	p.waitExit(clusterLimit)
	return p
}

// must returns the output of a command that must succeed.
func (c *serverCluster) must(args ...string) string {
	c.t.Helper()
	p := c.run(args...)
	if p.exitCode != 0 {
		c.t.Fatalf("%v: exit %d: %s", p, p.exitCode, p.err)
	}
	return strings.TrimSpace(p.out.String())
}

// asAdmin is like must, with the context of the first node's admin.
func (c *serverCluster) asAdmin(args ...string) string {
	c.t.Helper()
	return c.must(append(args, "--context", c.admin(0))...)
}

// refused checks that a command fails with the given exit code and cause.
func (c *serverCluster) refused(code int, cause string, args ...string) {
	c.t.Helper()
	if p := c.run(args...); p.exitCode != code || !strings.Contains(p.err.String(), cause) {
		c.t.Errorf("%v: exit %d, want %d and %q: %s", p, p.exitCode, code, cause, p.err)
	}
}

// login enrols a user and returns its context.
func (c *serverCluster) login(role string) string {
	c.t.Helper()
	file := c.path(strings.ReplaceAll(role, ":", "-") + ".json")
	c.must("login", c.asAdmin("user", "add", role), "--out", file)
	return file
}

// connect connects with a context until the test ends.
func (c *serverCluster) connect(context string, options ...nats.Option) *nats.Conn {
	c.t.Helper()
	nc, err := client.Connect(context, slices.Concat([]nats.Option{nats.Timeout(startLimit), nats.ReconnectWait(100 * time.Millisecond),
		nats.ErrorHandler(func(*nats.Conn, *nats.Subscription, error) {})}, options)...)
	if err != nil {
		c.t.Fatal(err)
	}
	c.t.Cleanup(nc.Close)
	return nc
}

// startHive starts a hive that runs agents, with its store under the given name. The test's cleanup
// kills its agents.
func (c *serverCluster) startHive(store string, args ...string) *program {
	c.t.Cleanup(func() { killAgentsIn(c.path(store)) })
	return c.launch(append([]string{"hive", "--run", "--store", c.path(store)}, args...)...)
}

// killAgentsIn kills the processes whose working directory is in a hive's store.
func killAgentsIn(store string) {
	links, _ := filepath.Glob("/proc/[0-9]*/cwd")
	for _, link := range links {
		if dir, _ := os.Readlink(link); strings.HasPrefix(dir, store+"/agents/") {
			pid, _ := strconv.Atoi(filepath.Base(filepath.Dir(link)))
			_ = syscall.Kill(pid, syscall.SIGKILL) // it may have exited
		}
	}
}

// pidWriter is the config of an agent that saves its pid and environment in its directory.
const pidWriter = `{"command":["sh","-c","env >env; echo $$ >pid; exec sleep 600"]}`

// pid returns the pid of a pidWriter, or 0 if it is not running.
func (c *serverCluster) pid(store, agent string) (pid int) {
	text, _ := os.ReadFile(c.path(store + "/agents/" + agent + "/pid"))
	if _, err := fmt.Sscan(string(text), &pid); err != nil {
		return 0
	}
	if stat, err := os.ReadFile(fmt.Sprintf("/proc/%d/stat", pid)); err != nil || strings.Contains(string(stat), ") Z ") {
		return 0
	}
	return pid
}

// retry calls an idempotent op until it succeeds.
func retry[T any](t testing.TB, what string, op func(context.Context) (T, error)) T {
	t.Helper()
	for deadline := time.Now().Add(clusterLimit); ; <-time.After(50 * time.Millisecond) {
		ctx, cancel := context.WithTimeout(t.Context(), 3*time.Second)
		result, err := op(ctx)
		cancel()
		if err == nil {
			return result
		} else if time.Now().After(deadline) {
			t.Fatalf("%s: %v", what, err)
		}
	}
}

// createAgent declares an agent that is up with the given config.
func createAgent(t testing.TB, nc *nats.Conn, hive, agent string, config wire.Config) {
	t.Helper()
	retry(t, "create "+agent, func(ctx context.Context) (*wire.Declaration, error) {
		return client.Declare(nc).Create(ctx, hive, agent, wire.Set{State: wire.Up, Config: config})
	})
}

// waitHive waits until a hive's status satisfies want.
func waitHive(t testing.TB, nc *nats.Conn, hive string, want func(*wire.HiveStatus) bool) {
	t.Helper()
	retry(t, "status of "+hive, func(ctx context.Context) (bool, error) {
		s, err := client.Declare(nc).Status(ctx, hive)
		if err == nil && !want(s) {
			err = fmt.Errorf("unexpected status %+v", s)
		}
		return true, err
	})
}

func isInSync(s *wire.HiveStatus) bool { return s.InSync }

// filesUnder returns the contents of all files under dir, by path.
func filesUnder(t testing.TB, dir string) map[string]string {
	t.Helper()
	all := map[string]string{}
	err := filepath.WalkDir(dir, func(path string, e os.DirEntry, err error) error {
		if err == nil && !e.IsDir() {
			var text []byte
			text, err = os.ReadFile(path)
			all[path] = string(text)
		}
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	return all
}
