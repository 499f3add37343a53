package mounts

import (
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
)

// Table lists the mounts of the calling process. It leaves out those that are not expected to be the same on all nodes or at all
// times: the root, /tmp, the kernel's file systems and users' own FUSE mounts.
type Table struct {
	mounted map[string]bool
	// automounts are the directories that autofs manages.
	automounts map[string]bool
}

// ReadTable reads the current mounts.
func ReadTable() (Table, error) {
	data, err := os.ReadFile("/proc/self/mounts")
	if err != nil {
		return Table{}, fmt.Errorf("read the mount table: %w", err)
	}
	return parseTable(string(data)), nil
}

// Configured returns the mount points that /etc/fstab mounts at boot.
func Configured() []string {
	data, _ := os.ReadFile("/etc/fstab") // a machine without the file has none
	return parseTable(string(data)).Points()
}

func parseTable(text string) Table {
	t := Table{mounted: map[string]bool{}, automounts: map[string]bool{}}
	for _, entry := range Parse(text) {
		switch {
		case !filepath.IsAbs(entry.Point), isNodeLocal(entry.Point), slices.ContainsFunc(entry.Options, isOptional):
		case entry.Type == "autofs":
			t.automounts[entry.Point] = true
		default:
			t.mounted[entry.Point] = true
		}
	}
	return t
}

func isOptional(option string) bool {
	byUser := strings.HasPrefix(option, "user_id=") && option != "user_id=0"
	return byUser || option == "noauto"
}

func isNodeLocal(point string) bool {
	if point == "/" || point == "/tmp" || point == "/var/tmp" {
		return true
	}
	top, _, _ := strings.Cut(point[1:], "/")
	return top == "dev" || top == "proc" || top == "sys" || top == "run"
}

// Points returns the mount points in ascending order.
func (t Table) Points() []string {
	points := slices.AppendSeq(make([]string, 0, len(t.mounted)), maps.Keys(t.mounted))
	slices.Sort(points)
	return points
}

// Containing returns the deepest mount point at or above a clean, absolute path; the path itself if there is none.
// It does not touch the file system.
func (t Table) Containing(path string) string {
	for dir := path; dir != filepath.Dir(dir); dir = filepath.Dir(dir) {
		if t.mounted[dir] || t.automounts[dir] {
			return dir
		}
	}
	return path
}
