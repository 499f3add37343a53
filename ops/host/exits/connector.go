package exits

import (
	"encoding/binary"
	"errors"
	"fmt"
	"os"
	"sync"
	"time"

	"golang.org/x/sys/unix"
)

// The constants of linux/connector.h and linux/cn_proc.h.
const (
	processGroup = 1
	listen       = 1
	eventAnswer  = 0
	eventExit    = 0x80000000
)

const (
	// answerTimeout ends the wait for a kernel that ignores the subscription, as it does in a container.
	answerTimeout = 500 * time.Millisecond
	// bufferBytes holds some thousand events, since every fork and exec on the host is one.
	bufferBytes = 4 << 20
)

// header is struct nlmsghdr with struct cn_msg.
type header struct {
	unix.NlMsghdr
	Index, Value, Sequence, Acknowledged uint32
	DataLength, DataFlags                uint16
}

// event is the beginning of struct proc_event.
type event struct {
	Header    header
	What, CPU uint32
	Time      uint64
	// ThreadOrError is the error of an answer.
	ThreadOrError, Process, Status uint32
}

// connector hears the exits of all processes, and keeps those of the followed ones. A nil one knows none.
type connector struct {
	mu sync.Mutex
	// statuses has nil for a process that runs.
	statuses map[int]*unix.WaitStatus
}

// subscribe starts a goroutine that lasts as long as the program.
func subscribe() (*connector, error) {
	fd, err := unix.Socket(unix.AF_NETLINK, unix.SOCK_DGRAM|unix.SOCK_CLOEXEC|unix.SOCK_NONBLOCK, unix.NETLINK_CONNECTOR)
	if err != nil {
		return nil, err
	}
	socket := os.NewFile(uintptr(fd), "process connector")
	if err := greet(socket, fd); err != nil {
		return nil, errors.Join(err, socket.Close())
	}
	c := &connector{statuses: map[int]*unix.WaitStatus{}}
	go c.hear(socket)
	return c, nil
}

func greet(socket *os.File, fd int) error {
	_ = unix.SetsockoptInt(fd, unix.SOL_SOCKET, unix.SO_RCVBUF, bufferBytes) // A smaller buffer only overflows sooner.
	if err := unix.Bind(fd, &unix.SockaddrNetlink{Family: unix.AF_NETLINK, Groups: processGroup}); err != nil {
		return err
	}
	request := struct {
		Header    header
		Operation uint32
	}{header{Index: processGroup, Value: processGroup, DataLength: 4}, listen}
	request.Header.Len, request.Header.Type = uint32(binary.Size(request)), unix.NLMSG_DONE
	if err := errors.Join(binary.Write(socket, binary.NativeEndian, request), socket.SetDeadline(time.Now().Add(answerTimeout))); err != nil {
		return err
	}
	for {
		switch e, err := readEvent(socket); {
		case err != nil:
			return err
		case e.What == eventAnswer && e.ThreadOrError != 0:
			return fmt.Errorf("subscribe to process events: %w", unix.Errno(e.ThreadOrError))
		case e.What == eventAnswer:
			return socket.SetDeadline(time.Time{})
		}
	}
}

func readEvent(socket *os.File) (e event, err error) {
	var packet [256]byte
	if _, err = socket.Read(packet[:]); err == nil {
		_, err = binary.Decode(packet[:], binary.NativeEndian, &e)
	}
	return e, err
}

// hear goes on after an overflow, which leaves the lost statuses unknown.
func (c *connector) hear(socket *os.File) {
	for {
		e, err := readEvent(socket)
		if err != nil && !errors.Is(err, unix.ENOBUFS) {
			return
		}
		if e.What == eventExit && e.ThreadOrError == e.Process {
			c.noteExit(int(e.Process), unix.WaitStatus(e.Status))
		}
	}
}

func (c *connector) noteExit(pid int, status unix.WaitStatus) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if known, isFollowed := c.statuses[pid]; isFollowed && known == nil {
		c.statuses[pid] = &status
	}
}

func (c *connector) add(pid int) {
	if c != nil {
		c.mu.Lock()
		defer c.mu.Unlock()
		c.statuses[pid] = nil
	}
}

func (c *connector) remove(pid int) {
	if c != nil {
		c.mu.Lock()
		defer c.mu.Unlock()
		delete(c.statuses, pid)
	}
}

func (c *connector) find(pid int) (status unix.WaitStatus, isKnown bool) {
	if c == nil {
		return 0, false
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if known := c.statuses[pid]; known != nil {
		return *known, true
	}
	return 0, false
}
