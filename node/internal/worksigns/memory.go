package worksigns

import (
	"fmt"
	"hash/crc32"
	"os"
	"sort"
	"strconv"
	"strings"

	"github.com/muster-hpc/muster/ops/procstat"
)

// Calls that have returned leave their frames behind. So the memory of a stack can show what a thread did between two
// samples, in any language, even if both find it in the same line. stackBytes of it are compared, in blocks.
const stackBytes, blockBytes = 256 << 10, 256

// mapping is a line of /proc/PID/maps.
type mapping struct {
	start, end uint64
	// file is a path, or a word such as [stack]; empty for anonymous memory.
	file string
}

func readMappings(pid int) (all []mapping) {
	text, _ := readProc(pid, "maps") // Without them, no stack is known.
	for line := range strings.Lines(text) {
		addresses, _, _ := strings.Cut(line, " ")
		start, end, _ := strings.Cut(addresses, "-")
		var m mapping
		m.start, _ = strconv.ParseUint(start, 16, 64)
		m.end, _ = strconv.ParseUint(end, 16, 64)
		if at := strings.IndexAny(line, "/["); at >= 0 {
			m.file = strings.TrimSpace(line[at:])
		}
		all = append(all, m)
	}
	return all
}

func findMapping(all []mapping, address uint64) mapping {
	at := sort.Search(len(all), func(i int) bool { return all[i].end > address })
	if at == len(all) || all[at].start > address {
		return mapping{}
	}
	return all[at]
}

// readMainStack returns the checksums of the main thread's stack; nil if it cannot be read.
func readMainStack(pid int) map[uint64]uint64 {
	stat, err := procstat.Read(pid)
	if err != nil {
		return nil
	}
	// The frames lie below the environment, which can be large.
	stack, end := findMapping(readMappings(pid), stat.EnvironmentStart), stat.EnvironmentStart/blockBytes*blockBytes
	if stack.file != "[stack]" {
		return nil
	}
	memory, err := os.Open(fmt.Sprintf("/proc/%d/mem", pid))
	if err != nil {
		return nil
	}
	defer memory.Close()
	data := make([]byte, min(end-stack.start, stackBytes))
	start := end - uint64(len(data))
	if _, err := memory.ReadAt(data, int64(start)); err != nil {
		return nil
	}
	sums := make(map[uint64]uint64, len(data)/blockBytes)
	for at := 0; at < len(data); at += blockBytes {
		sums[start+uint64(at)] = uint64(crc32.ChecksumIEEE(data[at : at+blockBytes]))
	}
	return sums
}
