package bounds

import (
	"crypto/sha256"
	"slices"
	"strings"

	"github.com/muster-hpc/muster/fsm/internal/txn"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

const (
	// MaxNameBytes bounds names of jobs, nodes, partitions, and free text.
	MaxNameBytes = 1024
	// MaxPathBytes bounds paths and patterns of a specification to Linux's PATH_MAX.
	MaxPathBytes = 4096
	// maxArgsBytes bounds all arguments of a specification together to half a log entry.
	maxArgsBytes = 128 << 10
	// MaxSignal is the highest signal number of Linux.
	MaxSignal = 64
	// MaxStoragePaths bounds each list of mounts or directories of a job, as the protocol says.
	MaxStoragePaths = 32
	// MaxLeadS bounds the time between a notice and the end in seconds: who waits longer drains the node and lets the work end by itself.
	MaxLeadS = 7 * 86_400
)

// IsName allows what is safe in Slurm's lists and in file names.
func IsName(name string) bool {
	if name == "" || len(name) > 255 {
		return false
	}
	for _, c := range []byte(name) {
		switch {
		case c >= 'a' && c <= 'z', c >= 'A' && c <= 'Z', c >= '0' && c <= '9', c == '_', c == '-', c == '.':
		default:
			return false
		}
	}
	return true
}

// IsSHA256 reports whether s is a SHA-256 in lower-case hexadecimal.
func IsSHA256(s string) bool {
	if len(s) != 2*sha256.Size {
		return false
	}
	for _, c := range []byte(s) {
		if (c < '0' || c > '9') && (c < 'a' || c > 'f') {
			return false
		}
	}
	return true
}

// CheckText refuses a text that is longer than limit bytes, or has a zero byte.
func CheckText(name, value string, limit int) *apiv1.ErrorDetail {
	if len(value) > limit {
		return txn.Refuse("TOO_LONG", name, "the %s has %d bytes; at most %d are allowed", name, len(value), limit)
	}
	if strings.ContainsRune(value, 0) {
		return txn.Refuse("SPEC_INVALID", name, "the %s contains a zero byte", name)
	}
	return nil
}

// CheckArgs refuses arguments that are too long in total.
func CheckArgs(args []string) *apiv1.ErrorDetail {
	size := 0
	for _, a := range args {
		size += len(a) + 1
	}
	if size > maxArgsBytes {
		return txn.Refuse("TOO_LONG", "args", "the arguments have %d bytes; at most %d are allowed", size, maxArgsBytes)
	}
	return nil
}

// AreStoragePaths reports whether a list of mounts or directories is short enough, and has only absolute paths.
func AreStoragePaths(paths []string) bool {
	invalid := func(p string) bool { return !strings.HasPrefix(p, "/") || len(p) > MaxPathBytes }
	return len(paths) <= MaxStoragePaths && !slices.ContainsFunc(paths, invalid)
}
