package consoleport

import (
	"crypto/tls"
	"log/slog"
	"sync"
	"time"
)

// reloadInterval is how soon a renewed certificate is shown.
const reloadInterval = 5 * time.Second

// siteCertificate is a certificate in files that the site renews. Safe for concurrent use.
type siteCertificate struct {
	certFile, keyFile string
	log               *slog.Logger

	mu       sync.Mutex
	loaded   *tls.Certificate
	readTime time.Time
	// problem is the error that was logged last.
	problem string
}

// current returns the newest pair that could be read, or nil. A renewal writes two files, which do not match in between.
func (s *siteCertificate) current(now time.Time) *tls.Certificate {
	s.mu.Lock()
	defer s.mu.Unlock()
	if now.Sub(s.readTime) < reloadInterval {
		return s.loaded
	}
	s.readTime = now
	pair, err := tls.LoadX509KeyPair(s.certFile, s.keyFile)
	if err == nil {
		s.loaded, s.problem = &pair, ""
	} else if err.Error() != s.problem {
		s.problem = err.Error()
		s.log.Error("--console-tls-cert and --console-tls-key cannot be used; the console shows the last good pair, or the controller's certificate",
			"error", err)
	}
	return s.loaded
}
