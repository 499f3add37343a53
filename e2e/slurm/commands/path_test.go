package commands

import (
	"context"
	"fmt"
	"net"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/muster-hpc/muster/e2e/harness/cluster"
	"github.com/muster-hpc/muster/proto/muster/api/v1/apiv1connect"
	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"
	"github.com/muster-hpc/muster/rpc/agentsocket"
)

// interpose returns the variable that sends commands to a socket in front of the agent's. Calls that an agent forwards go to the
// given function instead; pass sends one on to the agent.
func interpose(t *testing.T, c *cluster.Cluster, forwarded func(w http.ResponseWriter, r *http.Request, pass http.Handler)) (*http.Server, string) {
	t.Helper()
	socket := c.Socket()
	agent := &httputil.ReverseProxy{
		Rewrite: func(r *httputil.ProxyRequest) { r.Out.URL.Scheme, r.Out.URL.Host = "http", "agent" },
		Transport: &http.Transport{DisableKeepAlives: true, DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) {
			return new(net.Dialer).DialContext(ctx, "unix", socket)
		}},
	}
	server := &http.Server{Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if agentsocket.IsForwarded(r.URL.Path) {
			forwarded(w, r, agent)
		} else {
			agent.ServeHTTP(w, r)
		}
	})}
	path := filepath.Join(c.Dir, "interposed.sock")
	listener, err := net.Listen("unix", path)
	if err != nil {
		t.Fatal(err)
	}
	go server.Serve(listener)
	t.Cleanup(func() { server.Close() })
	return server, agentsocket.Variable + "=" + path
}

func submitHeld(c *cluster.Cluster, name string, env ...string) cluster.Outcome {
	return c.RunWith(cluster.Command{Name: "sbatch", Args: []string{"-H", "-J", name, "--parsable"}, Stdin: "#!/bin/sh\ntrue\n", Dir: c.Dir, Env: env})
}

func listIDs(c *cluster.Cluster, name string) []string {
	return strings.Fields(c.Must(c.Dir, "squeue", "-h", "-n", name, "-o", "%i"))
}

func TestCommandPath(t *testing.T) {
	whole := cluster.Up(t, "--controllers", "3", "--nodes", "2")

	t.Run("everyday commands need nothing but the agent's socket", func(t *testing.T) {
		c := whole.For(t)
		program, err := os.ReadFile(filepath.Join(cluster.Bin(t), "muster-slurm"))
		alone := filepath.Join(t.TempDir(), "muster-slurm")
		if err != nil || os.WriteFile(alone, program, 0o755) != nil {
			t.Fatal("cannot copy muster-slurm:", err)
		}
		run := func(line string) (string, error) {
			command := exec.Command(alone, strings.Fields(line)...)
			command.Env, command.Dir = c.Env, c.Dir
			out, err := command.CombinedOutput()
			return string(out), err
		}
		for _, line := range []string{"sinfo", "sbatch -H -J alone --wrap true", "squeue", "scontrol show job", "sacct", "scancel -n alone"} {
			c.Eventually(time.Minute, line+" without muster-srun", func() bool { // a slow answer makes a command call directly
				_, err := run(line)
				return err == nil
			})
		}
		if out, err := run("srun true"); err == nil || !strings.Contains(out, "install muster-srun beside muster-slurm") {
			t.Errorf("srun without its program: %v: %s", err, out)
		}
	})

	t.Run("a submission whose answer the agent loses makes one job", func(t *testing.T) {
		c := whole.For(t)
		var lost atomic.Int32
		_, variable := interpose(t, c, func(_ http.ResponseWriter, r *http.Request, pass http.Handler) {
			answer := httptest.NewRecorder()
			if pass.ServeHTTP(answer, r); answer.Code == http.StatusOK {
				lost.Add(1)
			}
			panic(http.ErrAbortHandler)
		})
		out := submitHeld(c, "lost", variable)
		if ids := listIDs(c, "lost"); out.Code != 0 || len(ids) != 1 || ids[0] != strings.TrimSpace(out.Stdout) || lost.Load() != 1 {
			t.Errorf("%d answers were lost; jobs %v after %+v", lost.Load(), ids, out)
		}
		out = c.RunWith(cluster.Command{Name: "srun", Args: []string{"-J", "lost-srun", "echo", "once"}, Dir: c.Dir, Env: []string{variable}})
		if ran := c.Must(c.Dir, "sacct", "-n", "-X", "--name", "lost-srun", "-o", "jobid"); out.Stdout != "once\n" || len(strings.Fields(ran)) != 1 {
			t.Errorf("jobs %q after %+v", ran, out)
		}
	})

	t.Run("an agent that dies after forwarding leaves the outcome open", func(t *testing.T) {
		c := whole.For(t)
		servers := make(chan *http.Server, 1)
		server, variable := interpose(t, c, func(_ http.ResponseWriter, r *http.Request, pass http.Handler) {
			pass.ServeHTTP(httptest.NewRecorder(), r)
			(<-servers).Close()
		})
		servers <- server
		out := submitHeld(c, "open", variable, "MUSTER_TIMEOUT=1")
		if out.Code != 1 || !strings.Contains(out.Stderr, "may or may not have taken effect") || len(listIDs(c, "open")) != 1 {
			t.Errorf("%+v", out)
		}
	})

	t.Run("commands work with an agent that does not forward", func(t *testing.T) {
		c := whole.For(t)
		_, variable := interpose(t, c, func(w http.ResponseWriter, r *http.Request, _ http.Handler) { http.NotFound(w, r) })
		for _, test := range []struct {
			words string
			code  int
			want  string
		}{
			{"sinfo -h -o %D", 0, "2\n"},
			{"sbatch --wait -o /dev/null --wrap false", 1, "Submitted batch job"},
			{"scontrol show job 9999", 1, "Invalid job id specified"},
			{"srun -N2 echo hello", 0, "hello\nhello\n"},
		} {
			words := strings.Fields(test.words)
			out := c.RunWith(cluster.Command{Name: words[0], Args: words[1:], Dir: c.Dir, Env: []string{variable}})
			if out.Code != test.code || !strings.Contains(out.Stdout+out.Stderr, test.want) {
				t.Errorf("%s: %+v", test.words, out)
			}
		}
	})

	t.Run("no submission fails or doubles while agent and leader are killed", func(t *testing.T) {
		c := whole.For(t)
		var submitted atomic.Int32
		var stop atomic.Bool
		var loops sync.WaitGroup
		for range 3 {
			loops.Go(func() {
				for !stop.Load() {
					if out := submitHeld(c, "restart"); out.Code != 0 {
						t.Errorf("%+v", out)
					}
					submitted.Add(1)
				}
			})
		}
		for _, name := range []string{"n1", c.Leader(), "n1"} {
			before := submitted.Load()
			c.Eventually(time.Minute, "more submissions", func() bool { return submitted.Load() > before+10 })
			c.Dev("kill", name)
			c.Dev("start", name)
		}
		stop.Store(true)
		loops.Wait()
		if jobs := len(listIDs(c, "restart")); jobs != int(submitted.Load()) {
			t.Errorf("%d submissions have made %d jobs", submitted.Load(), jobs)
		}
	})

	t.Run("a signal ends a wait for a hung agent", func(t *testing.T) {
		listener, err := net.Listen("unix", filepath.Join(whole.Dir, "hung.sock"))
		if err != nil {
			t.Fatal(err)
		}
		defer listener.Close()
		for _, name := range []string{"srun", "salloc"} {
			command := exec.Command(filepath.Join(cluster.Bin(t), "slurm", name), "true")
			command.Env = []string{agentsocket.Variable + "=" + listener.Addr().String()}
			if err := command.Start(); err != nil {
				t.Fatal(err)
			}
			conn, err := listener.Accept()
			if err != nil {
				t.Fatal(err)
			}
			defer conn.Close()
			command.Process.Signal(syscall.SIGTERM) // a test's SIGINT may be ignored by inheritance
			if err := command.Wait(); command.ProcessState.Exited() {
				t.Errorf("%s has outwaited the signal: %v", name, err)
			}
		}
	})

	t.Run("srun keeps its name in ps", func(t *testing.T) {
		c := whole.For(t)
		script := `srun sh -c 'touch began; until [ -e seen ]; do sleep 0.05; done' & until [ -e began ]; do sleep 0.05; done; cat /proc/$!/comm; touch seen; wait`
		command := exec.Command("/bin/sh", "-c", script)
		command.Env, command.Dir = c.Env, t.TempDir()
		if out, err := command.CombinedOutput(); err != nil || string(out) != "srun\n" {
			t.Errorf("%v: %s", err, out)
		}
	})
}

func TestALocalFloodExpiresNoLease(t *testing.T) {
	c := cluster.Up(t, "--controllers", "3", "--nodes", "1", "--timing", "production")
	node := c.Client().Node(c.Process("n1").Address)
	socket := c.Socket()
	ctx, stop := context.WithTimeout(t.Context(), 15*time.Second) // longer than a lease
	defer stop()
	var answered, refused atomic.Int64
	var flood sync.WaitGroup
	for range 500 {
		flood.Go(func() {
			agent := &agentsocket.Client{Path: socket}
			defer agent.CloseIdle()
			for ctx.Err() == nil {
				if _, err := agent.Call(ctx, apiv1connect.ClusterServiceListNodesProcedure, nil); err == nil {
					answered.Add(1)
				} else {
					refused.Add(1)
				}
			}
		})
	}
	least := time.Hour
	for ticker := time.Tick(100 * time.Millisecond); ctx.Err() == nil; <-ticker {
		status, err := node.Status(t.Context(), &nodev1.StatusRequest{})
		if err != nil {
			t.Fatal(err)
		}
		least = min(least, time.Duration(status.LeaseLeftMs)*time.Millisecond)
	}
	flood.Wait()
	summary := fmt.Sprintf("%d calls were answered and %d refused; the lease had at least %v left", answered.Load(), refused.Load(), least)
	if least == 0 || answered.Load() == 0 || refused.Load() == 0 {
		t.Error(summary)
	}
	t.Log(summary)
}
