package logincheck

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net/http"
	"strings"

	"github.com/muster-hpc/muster/ops/host/nss"
	"github.com/muster-hpc/muster/ops/host/wake"
)

// maxRefusalBytes bounds what is read of the agent's answer, which is one line.
const maxRefusalBytes = 4096

// OpenSession has the agent move the parent of this process into the user's job. Root and the members of allowed groups stay where
// they are. With an error the session must not open; its text is meant for the user.
func (p Policy) OpenSession(ctx context.Context, name string) error {
	return p.unlessRoot(ctx, name, func(ctx context.Context, user nss.User) error {
		lookup, cancel := context.WithTimeout(ctx, p.Timeout/2) // A slow directory must leave time for the agent.
		defer cancel()
		if p.checkGroups(lookup, user) == nil {
			return nil
		}
		return p.joinJob(ctx, user)
	})
}

// joinJob calls the route that node/serve/login.go describes.
func (p Policy) joinJob(ctx context.Context, user nss.User) error {
	request, err := http.NewRequestWithContext(ctx, http.MethodPost, fmt.Sprintf("http://agent/sessions/%d", user.UID), nil)
	if err != nil {
		return err
	}
	agent := p.agentClient()
	defer agent.CloseIdleConnections()
	refusal := p.noAnswer()
	for {
		response, err := agent.Do(request)
		if errors.Is(err, fs.ErrPermission) {
			return p.connectionDenied()
		}
		if err == nil {
			text, _ := io.ReadAll(io.LimitReader(response.Body, maxRefusalBytes)) // The status decides.
			_ = response.Body.Close()
			refusal = errors.New(strings.TrimSpace(string(text)))
			switch response.StatusCode {
			case http.StatusNoContent:
				return nil
			case http.StatusNotFound:
				return errors.New("the node's agent is too old to put sessions into jobs; ask an administrator to upgrade it")
			case http.StatusServiceUnavailable: // Try again.
			default:
				return refusal
			}
		}
		if !wake.Sleep(ctx, retryDelay) {
			return refusal
		}
	}
}
