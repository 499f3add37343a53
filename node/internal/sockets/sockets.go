package sockets

import (
	"encoding/binary"
	"fmt"
	"net/netip"
	"os"
	"strconv"
	"strings"
	"syscall"
	"unsafe"

	"golang.org/x/sys/unix"

	"github.com/muster-hpc/muster/node/internal/procowner"
)

// Socket is a TCP socket.
type Socket struct {
	Local netip.AddrPort
	// UID is the user who has created it.
	UID uint32
	// Bytes is the data that it has received, plus the data that its peer has acknowledged.
	Bytes uint64
}

// Listeners returns the listening sockets by inode.
func Listeners() (map[uint64]Socket, error) { return list(unix.BPF_TCP_LISTEN) }

// Connections returns the established sockets by inode.
func Connections() (map[uint64]Socket, error) { return list(unix.BPF_TCP_ESTABLISHED) }

// maxDescriptors bounds the work for one process. The store of a job with 16,384 ranks, and three connections from each, fits.
const maxDescriptors = 1 << 16

// HeldBy returns the inodes of a process's sockets, and whether it has opened an RDMA device. It returns nothing for a
// process that has exited, or is not the caller's to read.
func HeldBy(pid int) (inodes []uint64, usesRDMA bool) {
	procowner.Do(pid, func() { inodes, usesRDMA = readDescriptors(pid) })
	return inodes, usesRDMA
}

func readDescriptors(pid int) (inodes []uint64, usesRDMA bool) {
	dir, err := os.Open(fmt.Sprintf("/proc/%d/fd", pid))
	if err != nil {
		return nil, false
	}
	defer dir.Close()
	names, _ := dir.Readdirnames(maxDescriptors) // It may have exited.
	for _, name := range names {
		target, _ := os.Readlink(dir.Name() + "/" + name) // It may have been closed.
		usesRDMA = usesRDMA || strings.Contains(target, "/infiniband/uverbs")
		if number, isSocket := strings.CutPrefix(target, "socket:["); isSocket {
			inode, _ := strconv.ParseUint(strings.TrimSuffix(number, "]"), 10, 64)
			inodes = append(inodes, inode)
		}
	}
	return inodes, usesRDMA
}

// request is a netlink header and the inet_diag_req_v2 of sock_diag(7).
type request struct {
	Header                          unix.NlMsghdr
	Family, Protocol, Extensions, _ uint8
	States                          uint32
	_                               [48]byte
}

const (
	// These are offsets in an inet_diag_msg.
	portOffset, addressOffset, uidOffset, inodeOffset, attributesOffset = 4, 8, 64, 68, 72
	// infoAttribute is INET_DIAG_INFO, which has a tcp_info.
	infoAttribute = 2
	// maxDatagram is the most that the kernel sends at once.
	maxDatagram = 32 << 10
)

func list(state int) (map[uint64]Socket, error) {
	found := map[uint64]Socket{}
	if err := listFamily(unix.AF_INET, state, found); err != nil {
		return nil, fmt.Errorf("list TCP sockets: %w", err)
	}
	_ = listFamily(unix.AF_INET6, state, found) // The kernel may lack IPv6.
	return found, nil
}

func listFamily(family uint8, state int, found map[uint64]Socket) error {
	fd, err := unix.Socket(unix.AF_NETLINK, unix.SOCK_DGRAM|unix.SOCK_CLOEXEC, unix.NETLINK_SOCK_DIAG)
	if err != nil {
		return err
	}
	kernel := os.NewFile(uintptr(fd), "sock_diag")
	defer kernel.Close()
	r := request{Family: family, Protocol: unix.IPPROTO_TCP, Extensions: 1 << (infoAttribute - 1), States: 1 << state}
	r.Header = unix.NlMsghdr{Len: uint32(binary.Size(r)), Type: unix.SOCK_DIAG_BY_FAMILY, Flags: unix.NLM_F_REQUEST | unix.NLM_F_DUMP}
	if err := binary.Write(kernel, binary.NativeEndian, r); err != nil {
		return err
	}
	buffer := make([]byte, maxDatagram)
	for {
		n, err := kernel.Read(buffer)
		if err != nil {
			return err
		}
		messages, err := syscall.ParseNetlinkMessage(buffer[:n])
		if err != nil {
			return err
		}
		for _, m := range messages {
			if m.Header.Type == unix.NLMSG_DONE || m.Header.Type == unix.NLMSG_ERROR {
				return parseStatus(m.Data)
			}
			if len(m.Data) >= attributesOffset {
				found[uint64(binary.NativeEndian.Uint32(m.Data[inodeOffset:]))] = parseSocket(family, m.Data)
			}
		}
	}
}

func parseStatus(data []byte) error {
	var status int32
	if _, err := binary.Decode(data, binary.NativeEndian, &status); err != nil || status == 0 {
		return err
	}
	return unix.Errno(-status)
}

func parseSocket(family uint8, data []byte) Socket {
	address := netip.AddrFrom16([16]byte(data[addressOffset:])).Unmap()
	if family == unix.AF_INET {
		address = netip.AddrFrom4([4]byte(data[addressOffset:]))
	}
	s := Socket{Local: netip.AddrPortFrom(address, binary.BigEndian.Uint16(data[portOffset:]))}
	s.UID = binary.NativeEndian.Uint32(data[uidOffset:])
	const acked, received = unsafe.Offsetof(unix.TCPInfo{}.Bytes_acked), unsafe.Offsetof(unix.TCPInfo{}.Bytes_received)
	if info := findAttribute(data[attributesOffset:], infoAttribute); len(info) >= int(received)+8 {
		s.Bytes = binary.NativeEndian.Uint64(info[acked:]) + binary.NativeEndian.Uint64(info[received:])
	}
	return s
}

func findAttribute(data []byte, kind uint16) []byte {
	for len(data) >= unix.SizeofNlAttr {
		length := int(binary.NativeEndian.Uint16(data))
		if length < unix.SizeofNlAttr || length > len(data) {
			return nil
		}
		if binary.NativeEndian.Uint16(data[2:]) == kind {
			return data[unix.SizeofNlAttr:length]
		}
		padded := (length + unix.NLA_ALIGNTO - 1) &^ (unix.NLA_ALIGNTO - 1)
		data = data[min(padded, len(data)):]
	}
	return nil
}
