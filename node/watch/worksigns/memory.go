package worksigns

import (
	"bufio"
	"fmt"
	"hash/crc32"
	"os"
	"sort"
	"strconv"
	"strings"
)

// Calls that have returned leave their frames behind. So the memory of a stack can show what a thread did between two
// samples, in any language, even if both find it in the same line. stackBytes of it are compared, in blocks.
const stackBytes, blockBytes = 128 << 10, 256

// maxMappings is ten times the libraries of a framework.
const maxMappings = 4096

// mapping is a line of /proc/PID/maps.
type mapping struct {
	start, end uint64
	// file is a path, or a word such as [stack]; empty for anonymous memory.
	file string
}

// readMappings returns the mappings of code, and that of the main thread's stack.
func readMappings(pid int) (all []mapping) {
	maps, err := os.Open(fmt.Sprintf("/proc/%d/maps", pid))
	if err != nil {
		return nil // All code is then of an unknown kind.
	}
	defer maps.Close()
	for lines := bufio.NewScanner(maps); lines.Scan() && len(all) < maxMappings; {
		line := lines.Text()
		addresses, rest, _ := strings.Cut(line, " ")
		if !strings.HasPrefix(rest, "r-x") && !strings.HasSuffix(rest, " [stack]") {
			continue
		}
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
func readMainStack(pid int, p process) map[uint64]uint64 {
	stack, end := findMapping(p.mappings, p.stackTop), p.stackTop/blockBytes*blockBytes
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
