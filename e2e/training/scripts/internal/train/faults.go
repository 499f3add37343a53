package main

import (
	"fmt"
	"os"
	"os/signal"
	"strconv"
	"strings"
	"syscall"
	"time"
)

// isFault compares with $FAULT, which is "KIND TRAINING STEP".
func isFault(kind string, step int) bool {
	return os.Getenv("FAULT") == fmt.Sprint(kind, " ", originalName(), " ", step)
}

// strikes reports whether the fault is due. A fault strikes once.
func strikes(kind string, step int) bool {
	if !isFault(kind, step) || os.Mkdir("struck", 0o755) != nil {
		return false
	}
	record("fault", step, "-", kind)
	return true
}

// isUsersTurn reports whether the program waits for what the test does to its job, and asks for that in the record.
func isUsersTurn(s state) bool {
	for _, act := range []string{"requeue", "drain", "resubmit", "roll-back"} {
		if strikes(act, s.step) {
			record("awaits", s.step, "-", act)
			return true
		}
	}
	hasLeftNaN := isFault("inherited-nan", s.step-saveInterval) && os.Mkdir("left", 0o755) == nil
	if hasLeftNaN {
		record("awaits", s.step, "-", "resubmit")
	}
	return hasLeftNaN
}

// die ends the program without a traceback.
func die() { kill(strconv.Itoa(os.Getpid())) }

// killSupervisor stands in for the death of a node, which the other jobs there would not survive. The script names its own
// supervisor. The cluster is at fault, so the job restarts under --requeue too.
func killSupervisor() {
	signal.Reset() // A dead node saves nothing.
	kill(os.Getenv("SUPERVISOR"))
	time.Sleep(time.Hour)
}

// killServer kills the replica of the job's own service.
func killServer() {
	pid, err := os.ReadFile("server.pid")
	check(err)
	kill(strings.TrimSpace(string(pid)))
}

func kill(pid string) {
	number, err := strconv.Atoi(pid)
	check(err)
	check(syscall.Kill(number, syscall.SIGKILL))
}
