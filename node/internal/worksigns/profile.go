package worksigns

import (
	"context"
	"encoding/binary"
	"errors"
	"math/bits"
	"os"
	"runtime"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"
	"unsafe"

	"golang.org/x/sys/unix"

	"github.com/muster-hpc/muster/ops/wake"
)

const (
	// The kernel looks at a thread after each lookPeriod of its CPU time, until bufferBytes are full or profileTime is over.
	lookPeriod, profileTime = 250 * time.Microsecond, 2 * time.Second
	bufferBytes             = 128 << 10
	// maxProfiles bounds the locked memory. Further busy threads leave the verdict Unknown.
	maxProfiles = 256
)

var (
	// waitingLibraries drive devices and peers, and compute nothing on the CPU. [vdso] reads the clock for their timeouts.
	waitingLibraries = []string{
		"[vdso]", "libcuda.", "libcudart", "libnccl", "libamdhip", "libhsa-runtime", "librccl", "libze_",
		"libibverbs", "libmlx5", "libefa", "libfabric", "libucp", "libucs", "libuct",
		"libmpi.", "libmpich", "libopen-pal", "mca_", "libgomp", "libomp", "libiomp",
	}
	cLibraries = []string{"libc.", "libc-", "libpthread", "ld-"}
)

// registerSet selects the general registers, by the numbers of the kernel's asm/perf_regs.h.
type registerSet struct {
	mask                             uint64
	stackPointer, instructionPointer int
}

var registers = map[string]registerSet{
	"amd64": {mask: 0xff01ff, stackPointer: 7, instructionPointer: 8},
	"arm64": {mask: 1<<33 - 1, stackPointer: 31, instructionPointer: 32},
}[runtime.GOARCH]

// look has the values of the registers at one moment.
type look []uint64

// addProfiles profiles the busy threads, all at once.
func (s *sample) addProfiles(ctx context.Context, before sample) {
	if before.time.IsZero() {
		return
	}
	type target struct {
		threads map[int]thread
		tid     int
		thread  thread
	}
	var targets []*target
	var running sync.WaitGroup
	period := interval{before, *s}
	for id, p := range s.processes {
		mappings := sync.OnceValue(func() []mapping { return readMappings(id.pid) })
		for tid, t := range p.threads {
			if len(targets) < maxProfiles && period.isBusy(before.processes[id].threads[tid], t) {
				busy := &target{p.threads, tid, t}
				targets = append(targets, busy)
				running.Go(func() { busy.thread.addProfile(ctx, tid, mappings()) })
			}
		}
	}
	running.Wait()
	for _, busy := range targets {
		busy.threads[busy.tid] = busy.thread
	}
}

func (t *thread) addProfile(ctx context.Context, tid int, mappings []mapping) {
	looks, err := recordLooks(ctx, tid)
	t.profile = summarize(looks, mappings)
	t.profile.isRefused = err != nil && !errors.Is(err, unix.ESRCH)
	if t.stack == nil && len(looks) > 0 {
		pointer := looks[0][registers.stackPointer]
		t.stack = readStack(tid, findMapping(mappings, pointer), pointer+stackBytes/2)
	}
}

func summarize(looks []look, mappings []mapping) profile {
	// Values move between registers, so it does not matter which one has them.
	looksWith := map[uint64]int{}
	values := make([][]uint64, len(looks))
	for i, l := range looks {
		// Addresses of code and stack are left out: a loop has more of them than there are looks.
		data := slices.Concat(l[:registers.stackPointer], l[registers.instructionPointer+1:])
		slices.Sort(data)
		values[i] = slices.Compact(data)
		for _, value := range values[i] {
			looksWith[value]++
		}
	}
	p := profile{looks: len(looks)}
	for i, l := range looks {
		if !slices.ContainsFunc(values[i], func(value uint64) bool { return looksWith[value] == 1 }) {
			p.repeated++
		}
		library := findMapping(mappings, l[registers.instructionPointer]).name
		isLibrary := func(prefix string) bool { return strings.HasPrefix(library, prefix) }
		switch {
		case slices.ContainsFunc(waitingLibraries, isLibrary):
			p.inWaitingLibrary++
		case slices.ContainsFunc(cLibraries, isLibrary):
			p.inCLibrary++
		}
	}
	return p
}

// recordLooks uses a timer of perf_event_open(2). That needs no hardware counter, and does not stop the thread.
func recordLooks(ctx context.Context, tid int) ([]look, error) {
	attributes := unix.PerfEventAttr{
		Size: uint32(unsafe.Sizeof(unix.PerfEventAttr{})),
		Type: unix.PERF_TYPE_SOFTWARE, Config: unix.PERF_COUNT_SW_TASK_CLOCK, Sample: uint64(lookPeriod),
		Sample_type: unix.PERF_SAMPLE_REGS_USER, Sample_regs_user: registers.mask,
		Bits: unix.PerfBitExcludeKernel | unix.PerfBitExcludeHv,
	}
	fd, err := unix.PerfEventOpen(&attributes, tid, -1, -1, unix.PERF_FLAG_FD_CLOEXEC)
	if err != nil {
		return nil, err
	}
	defer unix.Close(fd)
	// The kernel overwrites nothing in a writable buffer, so the records begin at its start.
	buffer, err := unix.Mmap(fd, 0, os.Getpagesize()+bufferBytes, unix.PROT_READ|unix.PROT_WRITE, unix.MAP_SHARED)
	if err != nil {
		return nil, err
	}
	defer func() { _ = unix.Munmap(buffer) }()
	used := &(*unix.PerfEventMmapPage)(unsafe.Pointer(&buffer[0])).Data_head
	ctx, cancel := context.WithTimeout(ctx, profileTime)
	defer cancel()
	for ctx.Err() == nil && atomic.LoadUint64(used) < bufferBytes*9/10 {
		wake.Sleep(ctx, profileTime/10)
	}
	return parseLooks(buffer[os.Getpagesize():][:min(atomic.LoadUint64(used), bufferBytes)]), nil
}

func parseLooks(records []byte) (looks []look) {
	// A record has a perf_event_header, a word for the ABI, and the registers.
	const sizeOffset, headerBytes, registersOffset = 6, 8, 16
	for len(records) >= headerBytes {
		kind, size := binary.NativeEndian.Uint32(records), int(binary.NativeEndian.Uint16(records[sizeOffset:]))
		if size < headerBytes || size > len(records) {
			break
		}
		if kind == unix.PERF_RECORD_SAMPLE && size > registersOffset {
			values := make([]uint64, bits.OnesCount64(registers.mask))
			if _, err := binary.Decode(records[registersOffset:size], binary.NativeEndian, values); err == nil {
				looks = append(looks, values)
			}
		}
		records = records[size:]
	}
	return looks
}
