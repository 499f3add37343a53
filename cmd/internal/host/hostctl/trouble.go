package hostctl

import (
	"context"
	"crypto/tls"
	"errors"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"time"
)

const (
	// readinessTimeout bounds the question to a daemon on this host.
	readinessTimeout = 3 * time.Second
	// maxReadinessBytes is far above the longest reason.
	maxReadinessBytes = 4 << 10

	quarantinedPrefix = "quarantined: "
	stalledPrefix     = "stalled: "

	// Hung is the trouble of a daemon whose port is open, but which does not answer.
	Hung Trouble = "it does not answer, as if it were paused or hung"
)

// Trouble is why a controller does not serve, in the words of its /readyz. It is empty if nothing is known against it.
type Trouble string

// IsQuarantine reports whether the controller has stopped serving for good.
func (t Trouble) IsQuarantine() bool { return strings.HasPrefix(string(t), quarantinedPrefix) }

// IsStall reports whether the controller waits for a disk or for log entries.
func (t Trouble) IsStall() bool { return strings.HasPrefix(string(t), stalledPrefix) }

// FindTrouble asks this host's controller. If that does not answer, the mark of a quarantine in its directory comes first.
func FindTrouble(ctx context.Context, controller Config) Trouble {
	trouble, err := askReadiness(ctx, controller.LocalAddress())
	if err == nil {
		return trouble
	}
	if reason, err := os.ReadFile(filepath.Join(controller.Dir, "quarantine")); err == nil {
		return Trouble(quarantinedPrefix + strings.TrimSpace(string(reason)))
	}
	if errors.Is(err, context.DeadlineExceeded) {
		return Hung
	}
	return ""
}

// IsHung reports whether a daemon of this host leaves a call unanswered.
func IsHung(ctx context.Context, daemon Config) bool {
	_, err := askReadiness(ctx, daemon.LocalAddress())
	return errors.Is(err, context.DeadlineExceeded)
}

// askReadiness accepts any certificate: it sends no credential, and callers may be unable to read the CA.
func askReadiness(ctx context.Context, address string) (Trouble, error) {
	ctx, cancel := context.WithTimeout(ctx, readinessTimeout)
	defer cancel()
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, "https://"+address+"/readyz", nil)
	if err != nil {
		return "", err
	}
	transport := &http.Transport{TLSClientConfig: &tls.Config{InsecureSkipVerify: true}, DisableKeepAlives: true}
	response, err := transport.RoundTrip(request)
	if err != nil {
		return "", err
	}
	defer response.Body.Close()
	if response.StatusCode != http.StatusServiceUnavailable {
		return "", nil
	}
	reason, err := io.ReadAll(io.LimitReader(response.Body, maxReadinessBytes))
	return Trouble(strings.TrimSpace(string(reason))), err
}
