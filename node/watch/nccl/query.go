package nccl

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/netip"
	"strconv"
	"strings"
	"time"

	"github.com/muster-hpc/muster/node/internal/procowner"
	"github.com/muster-hpc/muster/node/internal/sockets"
)

const (
	defaultPort = 28028
	// rankTimeoutS is how long NCCL waits for a rank. It adds 5 s for the whole collection, which queryLimit allows for.
	rankTimeoutS = 5
	queryLimit   = 15 * time.Second
	// maxAnswerBytes is enough for 8,192 ranks in six communicators each.
	maxAnswerBytes = 32 << 20
)

// ErrNotOffered means that the job has no RAS port of its own on this node.
var ErrNotOffered = errors.New("the job's processes have no NCCL RAS port of their own")

// Query asks the processes of a job on this node for the state of the whole job.
func Query(ctx context.Context, pids []int) (Status, error) {
	address, err := findListener(pids)
	if err != nil {
		return Status{}, err
	}
	ctx, cancel := context.WithTimeout(ctx, queryLimit)
	defer cancel()
	conn, err := new(net.Dialer).DialContext(ctx, "tcp", address.String())
	if err != nil {
		return Status{}, err
	}
	defer conn.Close()
	defer context.AfterFunc(ctx, func() { _ = conn.Close() })()
	return requestStatus(conn)
}

// IsOffered reports whether Query would find a port. It does not touch the job.
func IsOffered(pids []int) bool {
	_, err := findListener(pids)
	return err == nil
}

func findListener(pids []int) (netip.AddrPort, error) {
	others, err := sockets.Listeners()
	if err != nil {
		return netip.AddrPort{}, err
	}
	var own []netip.AddrPort
	for _, pid := range pids {
		inodes, _ := sockets.HeldBy(pid)
		for _, inode := range inodes {
			if listener, listens := others[inode]; listens && listener.Local.Port() == readPort(pid) {
				own = append(own, listener.Local)
				delete(others, inode)
			}
		}
	}
	isShared := map[uint16]bool{}
	for _, listener := range others {
		isShared[listener.Local.Port()] = true
	}
	for _, address := range own {
		// With IP_FREEBIND a process can listen on another host's address.
		if !isShared[address.Port()] && isLocal(address.Addr()) {
			return address, nil
		}
	}
	return netip.AddrPort{}, ErrNotOffered
}

// readPort returns the port on which a process's NCCL would listen; 0 if its setting is malformed.
func readPort(pid int) uint16 {
	for variable := range strings.SplitSeq(procowner.ReadFile(pid, "environ"), "\x00") {
		if address, isSet := strings.CutPrefix(variable, "NCCL_RAS_ADDR="); isSet {
			_, text, _ := net.SplitHostPort(address)
			port, _ := strconv.ParseUint(text, 10, 16)
			return uint16(port)
		}
	}
	return defaultPort
}

func isLocal(address netip.Addr) bool {
	if address.IsLoopback() || address.IsUnspecified() {
		return true
	}
	all, _ := net.InterfaceAddrs() // Without them, no other address counts.
	for _, one := range all {
		if network, isIP := one.(*net.IPNet); isIP && network.IP.Equal(address.AsSlice()) {
			return true
		}
	}
	return false
}

func requestStatus(conn io.ReadWriter) (Status, error) {
	answers := bufio.NewReader(io.LimitReader(conn, maxAnswerBytes))
	isAnswered := func(command, prefix string) bool {
		if _, err := fmt.Fprintln(conn, command); err != nil {
			return false
		}
		line, err := answers.ReadSlice('\n')
		return err == nil && strings.HasPrefix(string(line), prefix)
	}
	if !isAnswered("CLIENT PROTOCOL 2", "SERVER PROTOCOL ") || !isAnswered(fmt.Sprint("TIMEOUT ", rankTimeoutS), "OK") {
		return Status{}, errors.New("the job's port does not answer as NCCL RAS does")
	}
	parse := parseText
	if isAnswered("SET FORMAT json", "OK") { // NCCL 2.28 added it.
		parse = parseJSON
	}
	if _, err := fmt.Fprintln(conn, "VERBOSE STATUS"); err != nil {
		return Status{}, err
	}
	return parse(answers)
}
