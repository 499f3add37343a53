package policy

// These are the least activities of a node's devices that hang detection takes for work.
const (
	// WorkingFabricBytes, in each second, lies above the subnet manager's queries, the pings of file systems, and the polls of
	// 16,384 ranks over IPoIB, which take about 3 MB/s on the node with their store.
	WorkingFabricBytes = 16 << 20
	// WorkingGPUMemoryPercent is a part of the time. A kernel that waits for a peer keeps its GPU busy, but only polls a flag.
	WorkingGPUMemoryPercent = 2
)
