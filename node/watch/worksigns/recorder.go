package worksigns

import (
	"encoding/binary"
	"os"
	"runtime"
	"slices"
	"sync"
	"sync/atomic"
	"time"
	"unsafe"

	"golang.org/x/sys/unix"
)

// dataRegisters selects the general registers without the stack and instruction pointers. See asm/perf_regs.h in Linux.
var dataRegisters = map[string]uint64{"amd64": 0xff007f, "arm64": 1<<30 - 1}[runtime.GOARCH]

// look has what the kernel noted of a running thread at one moment: its instruction's address, or its registers.
type look []uint64

// plan has the kernel look at a thread after each period of its CPU time, until a buffer is full.
type plan struct {
	content     uint64
	period      time.Duration
	bufferBytes int
}

var (
	// busyCode covers a whole Interval, so that it catches a thread that leaves its loop only briefly.
	busyCode      = plan{unix.PERF_SAMPLE_IP, 700 * time.Microsecond, 256 << 10}
	busyRegisters = plan{unix.PERF_SAMPLE_REGS_USER, time.Millisecond, 128 << 10}
	// wakingCode is for a thread that runs for less than pollTime whenever it wakes.
	wakingCode = plan{unix.PERF_SAMPLE_IP, 100 * time.Microsecond, 64 << 10}
)

// recording ends when it is first called, and returns its looks.
type recording func() []look

// record uses a timer of perf_event_open(2), which needs no hardware counter and does not stop the thread. A recording
// that is never collected ends by itself.
func record(tid int, p plan) (recording, error) {
	attributes := unix.PerfEventAttr{
		Size: uint32(unsafe.Sizeof(unix.PerfEventAttr{})),
		Type: unix.PERF_TYPE_SOFTWARE, Config: unix.PERF_COUNT_SW_TASK_CLOCK,
		Sample: uint64(p.period), Sample_type: p.content, Sample_regs_user: dataRegisters,
		Bits: unix.PerfBitExcludeKernel | unix.PerfBitExcludeHv,
	}
	fd, err := unix.PerfEventOpen(&attributes, tid, -1, -1, unix.PERF_FLAG_FD_CLOEXEC)
	if err != nil {
		return nil, err
	}
	defer unix.Close(fd) // The mapping keeps the event.
	// The kernel overwrites nothing in a writable buffer, so the records begin at its start.
	buffer, err := unix.Mmap(fd, 0, os.Getpagesize()+p.bufferBytes, unix.PROT_READ|unix.PROT_WRITE, unix.MAP_SHARED)
	if err != nil {
		return nil, err
	}
	end := sync.OnceValue(func() []byte {
		defer func() { _ = unix.Munmap(buffer) }()
		used := atomic.LoadUint64(&(*unix.PerfEventMmapPage)(unsafe.Pointer(&buffer[0])).Data_head)
		return slices.Clone(buffer[os.Getpagesize():][:min(int(used), p.bufferBytes)])
	})
	timer := time.AfterFunc(2*Interval, func() { end() })
	return func() []look {
		timer.Stop()
		return parseLooks(end())
	}, nil
}

func parseLooks(records []byte) (looks []look) {
	const sizeOffset, headerBytes, wordBytes = 6, 8, 8 // of a perf_event_header
	for len(records) >= headerBytes {
		kind, size := binary.NativeEndian.Uint32(records), int(binary.NativeEndian.Uint16(records[sizeOffset:]))
		if size < headerBytes+wordBytes || size > len(records) {
			break
		}
		if kind == unix.PERF_RECORD_SAMPLE {
			words := make(look, (size-headerBytes)/wordBytes)
			for i := range words {
				words[i] = binary.NativeEndian.Uint64(records[headerBytes+i*wordBytes:])
			}
			looks = append(looks, words)
		}
		records = records[size:]
	}
	return looks
}
