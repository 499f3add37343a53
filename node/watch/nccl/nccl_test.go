package nccl

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"maps"
	"net"
	"os"
	"os/exec"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"
)

const silent = -1

// formatJSON takes for each communicator the count of each process. A process's id is also its rank.
func formatJSON(communicators ...map[int]int) string {
	var all []string
	for _, c := range communicators {
		var ranks, missing []string
		for pid, count := range c {
			who := fmt.Sprintf(`{"rank": %d, "host": "127.0.0.1", "pid": %[1]d, `, pid)
			if count == silent {
				missing = append(missing, who+`"status": {"unresponsive": true, "considered_dead": false}}`)
			} else {
				ranks = append(ranks, who+fmt.Sprintf(`"collective_counts": {"Broadcast": 1, "AllReduce": %d}}`, count))
			}
		}
		all = append(all, fmt.Sprintf(`{"ranks": [%s], "missing_ranks": [%s]}`, strings.Join(ranks, ","), strings.Join(missing, ",")))
	}
	return `{"communicators": [` + strings.Join(all, ",") + "]}"
}

const textReport = `#0-0 (00aa) INCOMPLETE
  Missing communicator data from 1 rank
  Rank 1 -- GPU 1 managed by process 1 on node 127.0.0.1

#0-0 (00aa) MISMATCH
  Communicator ranks have different status
  Rank 2 -- GPU 2 managed by process 2 on node 127.0.0.1
  Communicator ranks have different AllReduce operation counts
  12 ranks have launched up to operation 90
  2 ranks have launched up to operation 88
  Rank 3 -- GPU 3 managed by process 3 on node 127.0.0.1
  Rank 12 -- GPU 4 managed by process 4 on node 203.0.113.9
  Rank 5 has not launched any operations -- GPU 5 managed by process 5 on node 127.0.0.1
`

// mock is a RAS port. Its answer is never sent if it is empty.
type mock struct {
	*net.TCPListener
	calls atomic.Int32
}

func startMock(t *testing.T, address, answer string) *mock {
	config := net.ListenConfig{Control: func(_, _ string, c syscall.RawConn) error {
		return c.Control(func(fd uintptr) { _ = unix.SetsockoptInt(int(fd), unix.SOL_SOCKET, unix.SO_REUSEPORT, 1) })
	}}
	config.SetMultipathTCP(false)
	listener, err := config.Listen(t.Context(), "tcp", address)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = listener.Close() })
	m := &mock{TCPListener: listener.(*net.TCPListener)}
	go func() {
		if conn, err := listener.Accept(); err == nil {
			m.calls.Add(1)
			serve(conn, answer)
		}
	}()
	return m
}

func serve(conn net.Conn, answer string) {
	defer conn.Close()
	for lines := bufio.NewScanner(conn); lines.Scan(); {
		switch command := lines.Text(); {
		case command == "CLIENT PROTOCOL 2":
			fmt.Fprintln(conn, "SERVER PROTOCOL 2")
		case command == "TIMEOUT 5", command == "SET FORMAT json" && strings.HasPrefix(answer, "{"):
			fmt.Fprintln(conn, "OK")
		case command != "VERBOSE STATUS":
			fmt.Fprintln(conn, "ERROR: Unknown command", command)
		case answer != "":
			fmt.Fprint(conn, answer)
			return
		}
	}
}

// startRank starts a process that holds one mock's socket, and whose NCCL_RAS_ADDR names one.
func startRank(t *testing.T, held, named *mock) []int {
	// Passing on held.File() would make the listener blocking, and closing it would then wait for Accept.
	raw, err := held.SyscallConn()
	if err != nil {
		t.Fatal(err)
	}
	var copied int
	_ = raw.Control(func(fd uintptr) { copied, err = unix.FcntlInt(fd, unix.F_DUPFD_CLOEXEC, 0) })
	if err != nil {
		t.Fatal(err)
	}
	socket := os.NewFile(uintptr(copied), "listener")
	defer socket.Close()
	cmd := exec.CommandContext(t.Context(), "/bin/sh", "-c", "echo; read never")
	cmd.Env, cmd.ExtraFiles = []string{"NCCL_RAS_ADDR=" + named.Addr().String()}, []*os.File{socket}
	input, _ := cmd.StdinPipe()
	output, _ := cmd.StdoutPipe()
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _, _ = input.Close(), cmd.Wait() })
	if _, err := output.Read(make([]byte, 1)); err != nil {
		t.Fatal(err)
	}
	return []int{cmd.Process.Pid}
}

func TestOnlyTheRanksThatOthersWaitForLag(t *testing.T) {
	for name, c := range map[string]struct {
		answer string
		want   map[uint32]uint64
	}{
		"equal counts": {formatJSON(map[int]int{1: 9, 2: 9}), nil},
		"one behind":   {formatJSON(map[int]int{1: 9, 2: 7, 3: 9}), map[uint32]uint64{2: 2}},
		"one silent":   {formatJSON(map[int]int{1: 9, 2: silent}), map[uint32]uint64{2: 0}},
		"a chain":      {formatJSON(map[int]int{1: 4, 2: 5}, map[int]int{2: 8, 3: 9}), map[uint32]uint64{1: 1}},
		"before 2.28":  {textReport, map[uint32]uint64{1: 0, 3: 2, 5: 90}},
	} {
		m := startMock(t, "127.0.0.1:0", c.answer)
		status, err := Query(t.Context(), startRank(t, m, m))
		lags := map[uint32]uint64{}
		for pid := range 6 {
			if lag, found := status.FindLag([]int{pid}); found {
				lags[lag.Rank] = lag.Collectives
			}
		}
		if err != nil || !maps.Equal(lags, c.want) {
			t.Errorf("%s: the lags are %v (%v)", name, lags, err)
		}
	}
}

func TestOnlyARASPortOfTheJobAloneIsAsked(t *testing.T) {
	own, foreign := startMock(t, "127.0.0.1:0", "{}"), startMock(t, "127.0.0.1:0", "{}")
	if _, err := Query(t.Context(), startRank(t, own, foreign)); !errors.Is(err, ErrNotOffered) {
		t.Errorf("with another program's port: %v", err)
	}
	twin := startMock(t, own.Addr().String(), "{}")
	if _, err := Query(t.Context(), startRank(t, own, own)); !errors.Is(err, ErrNotOffered) {
		t.Errorf("with a shared port: %v", err)
	}
	if calls := own.calls.Load() + foreign.calls.Load() + twin.calls.Load(); calls > 0 {
		t.Errorf("%d connections were made", calls)
	}
}

func TestABadAnswerIsAnError(t *testing.T) {
	for name, answer := range map[string]string{
		"none":     "",
		"torn":     `{"communicators": [`,
		"too long": `{"communicators": [` + strings.Repeat("{},", 5*maxEntries) + "{}]}",
	} {
		m := startMock(t, "127.0.0.1:0", answer)
		pids := startRank(t, m, m)
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		if _, err := Query(ctx, pids); err == nil || errors.Is(err, ErrNotOffered) {
			t.Errorf("%s: %v", name, err)
		}
		cancel()
	}
}
