package acceptance

import (
	"bufio"
	"fmt"
	"net"
	"strings"
	"testing"
	"time"

	"muster/internal/testing/tier"
	"muster/runtime/natstest"
	"muster/wire"
)

// redisApp saves only when it is stopped, and takes 15 ms for each key. Its arguments are the port, a
// program that serves as the health check, the stop timeout and the deadline. The variable makes a new
// check restart the process.
const redisApp = `app: redis
select: {role: web}
config:
  command: [redis-server, --bind, 127.0.0.1, --port, %d, --save, "3600 1000000", --rdb-key-save-delay, 15000]
  env: {GOOD: "%[2]s"}
  check: {command: ["%[2]s"]}
  stop: {timeout: %s}
rollout: {healthy_for: 100ms, deadline: %s, on_failure: rollback}
`

// redis sends one command, and returns the first line of the reply or the error.
func redis(port int, command string) string {
	conn, err := net.DialTimeout("tcp", fmt.Sprint("127.0.0.1:", port), clientLimit)
	if err != nil {
		return err.Error()
	}
	defer conn.Close()
	_ = conn.SetDeadline(time.Now().Add(clientLimit)) // fails only on a closed connection
	fmt.Fprintf(conn, "%s\r\n", command)
	reply, err := bufio.NewReader(conn).ReadString('\n')
	if err != nil {
		return err.Error()
	}
	return strings.TrimSpace(reply)
}

// Redis needs 15 s for its final save. Each process gets a key that only that save can preserve.
func TestRecipes_RedisKeepsItsKeys(t *testing.T) {
	tier.Needs(t, "redis-server")
	t.Parallel()
	c, port := startAppCluster(t), natstest.Ports(t, 1)
	apply := func(check, stopTimeout, deadline string) *program {
		return launch(t, "apply", "-f", c.writeFile("redis.yaml", fmt.Sprintf(redisApp, port, check, stopTimeout, deadline)), "--yes", "--context", c.operator)
	}
	// nextProcess waits for a new Redis process, checks the number of its keys, and adds more.
	keys := 0
	nextProcess := func(step string, more int) {
		t.Helper()
		natstest.Eventually(t, 2*clientLimit, step+": a new Redis has loaded its data", func() bool {
			return redis(port, "ACL GETUSER seen") == "$-1" && strings.HasPrefix(redis(port, "DBSIZE"), ":")
		})
		if got := redis(port, "DBSIZE"); got != fmt.Sprint(":", keys) {
			t.Fatalf("%s: DBSIZE is %s, want %d", step, got, keys)
		}
		redis(port, fmt.Sprintf(`EVAL "for i = %d, %d do redis.call('SET', i, i) end" 0`, keys+1, keys+more))
		redis(port, "ACL SETUSER seen") // marks the process, because users are not saved
		keys += more
	}

	first := apply("true", "1m", "3m")
	nextProcess("first start", 1000)
	if code := first.waitExit(clusterLimit); code != 0 {
		t.Fatalf("apply: exit %d: %s", code, first.err)
	}
	began := time.Now()
	c.asOperator("app", "restart", "redis")
	nextProcess("restart", 1)
	if took := time.Since(began); took < 15*time.Second {
		t.Fatalf("the save took only %v", took)
	}
	waitApp(t, c.nc, "redis", appIs(wire.AppHealthy, 2, 1))

	bad := apply("false", "25s", "26s")
	nextProcess("bad version", 1)
	nextProcess("rollback", 0)
	if code := bad.waitExit(clusterLimit); code == 0 {
		t.Errorf("the bad version was applied: %s", bad.out)
	}
	waitHive(t, c.nc, "h1", func(s *wire.HiveStatus) bool { return s.InSync && s.Agents["redis"].Notice == "" })
}
