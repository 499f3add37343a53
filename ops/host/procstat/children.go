package procstat

import (
	"bytes"
	"os"
	"strconv"
	"sync"
)

// ListsChildren reports whether the kernel lists the children of a thread (CONFIG_PROC_CHILDREN).
var ListsChildren = sync.OnceValue(func() bool {
	_, err := os.Stat("/proc/thread-self/children")
	return err == nil
})

// Children reads the children of every thread of a process. It needs ListsChildren.
func Children(pid int) []int {
	dir := "/proc/" + strconv.Itoa(pid) + "/task/"
	threads, err := os.ReadDir(dir)
	if err != nil {
		return nil // It is gone.
	}
	var pids []int
	for _, thread := range threads {
		b, err := os.ReadFile(dir + thread.Name() + "/children")
		if err != nil {
			continue
		}
		for word := range bytes.FieldsSeq(b) {
			if pid, err := strconv.Atoi(string(word)); err == nil {
				pids = append(pids, pid)
			}
		}
	}
	return pids
}
