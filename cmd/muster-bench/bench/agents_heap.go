package bench

import (
	"runtime/debug"

	"golang.org/x/sys/unix"
)

// heapPerAgent is about three times what a simulated agent with witnesses keeps alive.
const heapPerAgent = 2600 << 10

// heapPerLightAgent is for an agent without witnesses. With half of it, the processes mostly collect garbage during a step.
const heapPerLightAgent = 1200 << 10

// heapBytes returns the heap size for each of a number of agents. Together they get at most two thirds of the machine's memory.
func heapBytes(agents int) int {
	var machine unix.Sysinfo_t
	if err := unix.Sysinfo(&machine); err != nil {
		return heapPerAgent
	}
	return min(heapPerAgent, int(machine.Totalram)*int(machine.Unit)*2/3/agents)
}

// prepareHeap spares a process of simulated agents two costs that a real agent, with its small heap, does not have. Collections
// hold up all agents of the process, so there is none until the heap is full. And every Sync touches memory that was not used for
// seconds, so the heap asks for huge pages: the runtime reuses the range of a freed object, and the advice stays with that range.
func prepareHeap(size int) {
	size = max(size, 64<<20)
	_ = unix.Madvise(make([]byte, size), unix.MADV_HUGEPAGE) // A kernel without them is only slower.
	debug.FreeOSMemory()
	debug.SetGCPercent(-1)
	debug.SetMemoryLimit(int64(size))
}
