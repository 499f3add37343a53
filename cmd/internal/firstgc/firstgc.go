// Package firstgc puts off a command's first garbage collection.
//
// Most commands end within milliseconds, and a collection would be a fifth of their work. One that outgrows the
// allowance is listing a large cluster, and is collected often from then on, to stay small.
//
// It is called by muster and by Slurm's commands.
package firstgc

import (
	"runtime"
	"runtime/debug"
)

// Percent raises the heap size of the first collection from 4 to 16 MiB.
const Percent = 400

// laterPercent keeps the peak at 1.5 times the live heap, which is about 80 MB for 20,000 nodes.
const laterPercent = 50

// Postpone sets the GC percent for the first collection and for the later ones.
func Postpone() {
	debug.SetGCPercent(Percent)
	// An object with a pointer is never batched with others by the allocator, so the first collection frees it.
	runtime.AddCleanup(new(*byte), func(percent int) { debug.SetGCPercent(percent) }, laterPercent)
}
