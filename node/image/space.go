package image

import "sync"

// space counts the disk space of a fetch, and asks the agent before the count exceeds what the agent granted.
type space struct {
	ask func(total int64) (granted int64, err error)

	// mu is held while asking, so that there is one question at a time.
	mu            sync.Mutex
	used, granted int64
}

// take counts bytes that are about to be written.
func (s *space) take(bytes int64) error {
	s.mu.Lock()
	s.used += bytes
	total := s.used
	s.mu.Unlock()
	return s.reserve(total)
}

// release counts bytes that were deleted.
func (s *space) release(bytes int64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.used -= bytes
}

// reserve makes sure that the agent has granted a total.
func (s *space) reserve(total int64) (err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if total > s.granted {
		s.granted, err = s.ask(total)
	}
	return err
}
