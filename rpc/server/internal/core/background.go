package core

import "sync"

// backgroundTasks are goroutines that outlive the calls that start them. Unlike a WaitGroup, it allows Go during Wait, because calls
// may still arrive while the server shuts down.
type backgroundTasks struct {
	mu      sync.Mutex
	closing bool
	group   sync.WaitGroup
}

// Go runs a task. Nobody waits for one that starts after Wait was called; it finds the server's lifetime over and returns at once.
func (b *backgroundTasks) Go(task func()) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.closing {
		go task()
		return
	}
	b.group.Go(task)
}

// Wait waits for the tasks that have been started.
func (b *backgroundTasks) Wait() {
	b.mu.Lock()
	b.closing = true
	b.mu.Unlock()
	b.group.Wait()
}
