package subprocess

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"net/netip"
	"os"
	"strconv"
	"syscall"

	"github.com/muster-hpc/muster/ops/host/filelock"
)

// Ports come from below the range from which the kernel gives ports to outgoing connections (32768 upwards), so that a
// process that is down does not lose its port to one of them.
const (
	lowestPort  = 20000
	highestPort = 32000
)

// Fataler is the part of testing.TB that MustFreeAddress needs.
type Fataler interface {
	Fatalf(format string, args ...any)
}

// MustFreeAddress is FreeAddresses for a test that needs one address.
func MustFreeAddress(t Fataler) netip.AddrPort {
	addresses, err := FreeAddresses(1)
	if err != nil {
		t.Fatalf("find a free port: %v", err)
	}
	return netip.MustParseAddrPort(addresses[0])
}

// FreeAddresses finds loopback addresses for servers that start later, or restart. Neither the kernel nor one of this user's next
// calls, in any process, hands them out again. A server that binds once and keeps its listener can use port 0 instead.
func FreeAddresses(count int) ([]string, error) {
	if count > (highestPort-lowestPort)/2 {
		return nil, fmt.Errorf("%d ports are needed; a local cluster may use %d", count, (highestPort-lowestPort)/2)
	}
	var found []string
	var last error
	first := takeTurn(fmt.Sprintf("/tmp/muster-%d-ports", os.Getuid()), count)
	for i := range highestPort - lowestPort {
		if len(found) == count {
			return found, nil
		}
		port := lowestPort + (first+i)%(highestPort-lowestPort)
		address := net.JoinHostPort("127.0.0.1", strconv.Itoa(port))
		listener, err := net.Listen("tcp", address)
		if err == nil {
			err = listener.Close()
		}
		if err != nil {
			last = err
			continue
		}
		found = append(found, address)
	}
	return nil, errors.Join(fmt.Errorf("only %d of %d ports between %d and %d are free", len(found), count, lowestPort, highestPort), last)
}

// takeTurn returns the offset at which the search for count ports begins. The file at path makes a user's clusters take their ports
// one after another, so that a new cluster does not take the port of a process that is down in another. Without a usable file the
// offset is random.
func takeTurn(path string, count int) int {
	const span = highestPort - lowestPort
	offset := rand.IntN(span)
	file, err := os.OpenFile(path, os.O_RDWR|os.O_CREATE|syscall.O_NOFOLLOW|syscall.O_NONBLOCK, 0o600)
	if err != nil {
		return offset
	}
	defer file.Close()
	if !isPrivateFile(file) || filelock.Lock(file, syscall.LOCK_EX) != nil {
		return offset
	}
	var recorded uint16
	if _, err := fmt.Fscan(file, &recorded); err == nil {
		offset = int(recorded) % span
	}
	_, _ = file.WriteAt(fmt.Appendf(nil, "%5d\n", (offset+count)%span), 0) // The next cluster probes each port anyway.
	return offset
}

// isPrivateFile reports whether file is a regular file of this user with no other name.
func isPrivateFile(file *os.File) bool {
	var info syscall.Stat_t
	if err := syscall.Fstat(int(file.Fd()), &info); err != nil {
		return false
	}
	return info.Mode&syscall.S_IFMT == syscall.S_IFREG && int(info.Uid) == os.Getuid() && info.Nlink == 1
}
