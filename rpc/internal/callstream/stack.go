package callstream

// growthBytes makes the runtime choose a stack of 16 KiB, which a submission needs.
const growthBytes = 10 << 10

// GrowStack enlarges a new goroutine's stack in one step, while there are few frames to move. Growing it step by step in the
// depths of a handler takes about a tenth of a submission's CPU time.
//
//go:noinline
func GrowStack() {
	var frame [growthBytes]byte
	keepFrame(&frame)
}

//go:noinline
func keepFrame(*[growthBytes]byte) {}
