// Package gctune sizes the garbage collector's headroom for a daemon whose heap ranges from megabytes to gigabytes.
//
// Go's default lets the heap double between collections. A small heap is then collected many times a second, and a
// large one needs twice its size in memory. Run sets the GC percent after each collection instead. With
// thousands of goroutines it also chooses the moment of a collection; see surge.go.
//
// An operator's GOGC turns that off. With GOMEMLIMIT the runtime enforces the limit, and the headroom is never below
// Go's default. Only cmd/muster-controller uses the package.
package gctune
