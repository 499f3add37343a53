package worksigns

import (
	"cmp"
	"errors"
	"path"
	"regexp"
	"slices"
	"strings"

	"golang.org/x/sys/unix"
)

// maxProfiles bounds the locked memory at 100 MB. Further busy threads leave the verdict Unknown.
const maxProfiles = 256

// codeKind says whose code a thread runs.
type codeKind int

const (
	otherCode codeKind = iota
	systemCode
	interpreterCode
	frameworkCode
	// waitingCode drives devices and peers, and computes nothing on the CPU.
	waitingCode
	codeKinds
)

// libraries has the beginnings of file names.
var libraries = [codeKinds][]string{
	systemCode:      {"[vdso]", "libc.", "libc-", "libpthread", "ld-"},
	interpreterCode: {"python", "libpython"},
	frameworkCode:   {"libtorch", "libc10"},
	waitingCode: {
		"libcuda.", "libcudart", "libnccl", "libamdhip", "libhsa-runtime", "librccl", "libze_",
		"libibverbs", "libmlx5", "libefa", "libfabric", "libucp", "libucs", "libuct",
		"libnvshmem", "nvshmem_", "libcxi", "libbnxt_re", "libsharp", "libucc",
		"libmpi.", "libmpich", "libopen-pal", "mca_", "libgomp", "libomp", "libiomp",
	},
}

// libraryName leaves out the job's own programs, because every user may see a message.
var libraryName = regexp.MustCompile(`^lib[\w+-]{1,40}\.so`)

func classifyCode(file string) codeKind {
	isItsName := func(prefix string) bool { return strings.HasPrefix(path.Base(file), prefix) }
	for kind, prefixes := range libraries {
		if slices.ContainsFunc(prefixes, isItsName) {
			return codeKind(kind)
		}
	}
	if strings.Contains(file, "-packages/") { // Python's site-packages or dist-packages
		return frameworkCode
	}
	return otherCode
}

// profiler records one thread from one sample to the next.
type profiler struct {
	// These are nil unless they were started.
	code, registers recording
	err             error
}

// startProfilers returns profilers, by thread id, for the busy threads and then for the program's main threads.
func startProfilers(i interval, program processSet) map[int]profiler {
	started := map[int]profiler{}
	for id, p := range i.now.processes {
		for tid, t := range p.threads {
			isBusy := i.before.time.IsZero() && t.state == 'R' || i.isBusy(i.before.processes[id].threads[tid], t)
			if !isBusy || len(started) == maxProfiles {
				continue
			}
			code, codeErr := record(tid, busyCode)
			registers, registersErr := record(tid, busyRegisters)
			started[tid] = profiler{code, registers, errors.Join(codeErr, registersErr)}
		}
	}
	for id := range program {
		if _, isBusy := started[id.pid]; !isBusy && len(started) < maxProfiles {
			code, err := record(id.pid, wakingCode)
			started[id.pid] = profiler{code: code, err: err}
		}
	}
	return started
}

func (s *sample) addProfiles(profilers map[int]profiler) {
	for _, p := range s.processes {
		for tid, t := range p.threads {
			t.profile = profilers[tid].finish(p.mappings)
			p.threads[tid] = t
		}
	}
}

func (p profiler) finish(mappings []mapping) profile {
	result := profile{isRefused: p.err != nil && !errors.Is(p.err, unix.ESRCH)}
	if p.code != nil {
		const pageBytes = 4096
		byPage := map[uint64]int{}
		for _, l := range p.code() {
			byPage[l[0]/pageBytes]++
		}
		for page, looks := range byPage {
			file := findMapping(mappings, page*pageBytes).file
			kind := classifyCode(file)
			result.code[kind] += looks
			if name := libraryName.FindString(path.Base(file)); kind == otherCode && name != "" {
				result.otherLibrary = min(name, cmp.Or(result.otherLibrary, name))
			}
			if kind == frameworkCode {
				result.frameworkPages++
			}
		}
	}
	if p.registers != nil {
		looks := p.registers()
		result.states, result.repeated = len(looks), countRepeated(looks)
	}
	return result
}

// countRepeated ignores which register has a value, because values move between them.
func countRepeated(looks []look) (repeated int) {
	looksWith := map[uint64]int{}
	for _, l := range looks {
		for at, value := range l {
			if !slices.Contains(l[:at], value) {
				looksWith[value]++
			}
		}
	}
	for _, l := range looks {
		if !slices.ContainsFunc(l, func(value uint64) bool { return looksWith[value] == 1 }) {
			repeated++
		}
	}
	return repeated
}
