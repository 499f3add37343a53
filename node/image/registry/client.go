package registry

import (
	"context"
	"errors"
	"io"
	"math/rand/v2"
	"os"
	"time"

	"github.com/google/go-containerregistry/pkg/name"
	v1 "github.com/google/go-containerregistry/pkg/v1"
	"github.com/google/go-containerregistry/pkg/v1/remote"

	"github.com/muster-hpc/muster/node/image/credentials"
	"github.com/muster-hpc/muster/node/image/imagespec"
	"github.com/muster-hpc/muster/ops/host/wake"
	"github.com/muster-hpc/muster/proto/imageref"
)

const (
	// With these, a request is repeated for about 10 s: enough for a registry to restart, and short for a mistyped port.
	maxAttempts  = 5
	firstBackoff = 500 * time.Millisecond
	maxBackoff   = 4 * time.Second
	// stallTimeout ends a request that receives nothing, so that it is repeated before the fetch's time limit.
	stallTimeout = time.Minute
)

var errStalled = errors.New("the download has stalled")

// Client reads one repository. It is safe for concurrent use.
type Client struct {
	repository name.Repository
	login      credentials.Login
	puller     *remote.Puller
	backoff    time.Duration
}

// NewClient finds the user's login for the reference's repository. It sends no request.
func NewClient(ctx context.Context, reference imageref.Reference, site imagespec.Registries) (*Client, error) {
	var options []name.Option
	if allowsPlainHTTP(site.PlainHTTP, reference.Registry) {
		options = append(options, name.Insecure)
	}
	registry, err := name.NewRegistry(reference.Registry, options...)
	if err != nil {
		return nil, imagespec.Failf(imagespec.CauseInvalid, "%v", err)
	}
	client := &Client{repository: registry.Repo(reference.Repository), backoff: firstBackoff}
	if client.login, err = credentials.Find(ctx, client.repository, reference.User); err != nil {
		return nil, err
	}
	transport, err := newTransport(site)
	if err != nil {
		return nil, err
	}
	// The library's retries do not cover a broken download, so Client.retry replaces them.
	noRetries := remote.WithRetryBackoff(remote.Backoff{Steps: 1})
	client.puller, err = remote.NewPuller(remote.WithAuth(client.login.Authenticator), remote.WithTransport(transport), remote.WithUserAgent("muster"), noRetries)
	return client, err
}

// Resolve returns the digest that a tag has now. For a multi-platform image that is the digest of the index, from which each node
// selects its platform.
func (c *Client) Resolve(ctx context.Context, tag string) (string, error) {
	// Docker Hub counts each GET of a manifest against its pull limit, but no HEAD. Other registries refuse HEAD in many ways, or
	// leave out the digest, so the GET decides about every failure.
	if found, err := c.puller.Head(ctx, c.repository.Tag(tag)); err == nil && found.Digest.Algorithm == "sha256" {
		return found.Digest.String(), nil
	}
	manifest, err := c.getManifest(ctx, c.repository.Tag(tag))
	if err != nil {
		return "", err
	}
	return manifest.Digest.String(), nil
}

func (c *Client) getManifest(ctx context.Context, reference name.Reference) (manifest *remote.Descriptor, err error) {
	err = c.retry(ctx, func() error {
		manifest, err = c.puller.Get(ctx, reference)
		return err
	})
	return manifest, err
}

// Download writes a blob to an empty file, and verifies it. It reports each change of the file's size, which is negative when a
// download starts over.
func (c *Client) Download(ctx context.Context, blob v1.Descriptor, file *os.File, report func(bytes int64)) error {
	var written int64
	return c.retry(ctx, func() error {
		report(-written)
		written = 0
		return c.copyBlob(ctx, blob, io.NewOffsetWriter(file, 0), func(bytes int64) {
			written += bytes
			report(bytes)
		})
	})
}

func (c *Client) copyBlob(ctx context.Context, blob v1.Descriptor, destination io.Writer, report func(bytes int64)) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	watchdog := time.AfterFunc(stallTimeout, func() { cancel(errStalled) })
	defer watchdog.Stop()

	layer, err := c.puller.Layer(ctx, c.repository.Digest(blob.Digest.String()))
	if err != nil {
		return err
	}
	// This reader verifies the digest when it reaches the end.
	content, err := layer.Compressed()
	if err != nil {
		return err
	}
	defer content.Close()
	buffer := make([]byte, 256<<10)
	for remaining := blob.Size; ; {
		n, readErr := content.Read(buffer)
		watchdog.Reset(stallTimeout)
		remaining -= int64(n)
		if remaining < 0 {
			return imagespec.Failf(imagespec.CauseInvalid, "blob %s is larger than the manifest says; push the image again", blob.Digest)
		}
		if _, err := destination.Write(buffer[:n]); err != nil {
			return localError{err}
		}
		report(int64(n))
		if readErr == io.EOF {
			return nil
		}
		if readErr != nil {
			return readErr
		}
	}
}

// retry repeats a request while its failure may be temporary, and returns the last failure with its cause.
func (c *Client) retry(ctx context.Context, request func() error) error {
	retry := wake.NewBackoff(c.backoff, maxBackoff)
	for attempt := 1; ; attempt++ {
		err := request()
		if err == nil {
			return nil
		}
		isTemporary, failure := c.classify(err)
		if !isTemporary || attempt == maxAttempts {
			if known, ok := errors.AsType[*imagespec.Failure](failure); ok && isTemporary {
				known.Temporary = true
			}
			return failure
		}
		pause := retry.NextBackOff()
		// The nodes of a job fail together; the jitter spreads their next requests.
		if !wake.Sleep(ctx, pause+rand.N(pause/2)) {
			return ctx.Err()
		}
	}
}
