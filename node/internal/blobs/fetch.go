package blobs

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"log/slog"
	"time"

	"github.com/muster-hpc/muster/ops/host/wake"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// retryMin and retryMax bound the back-off between fetches. The caller's prepare timeout bounds their number.
const (
	retryMin = 50 * time.Millisecond
	retryMax = 2 * time.Second
)

// Fetcher gets blobs from the cache or from the controllers.
type Fetcher struct {
	Cache *Cache
	// GetBlob calls any controller.
	GetBlob func(context.Context, *apiv1.GetBlobRequest) (*apiv1.GetBlobResponse, error)
	// Refusal returns the detail in an error of GetBlob, or nil.
	Refusal func(error) *apiv1.ErrorDetail
	Log     *slog.Logger
}

// Fetch returns a blob that a job refers to; an empty hash means an empty blob. It retries until ctx ends or a controller refuses.
func (f *Fetcher) Fetch(ctx context.Context, job uint32, hash string) ([]byte, error) {
	if hash == "" {
		return nil, nil
	}
	if data, ok := f.Cache.get(hash); ok {
		return data, nil
	}
	retry := wake.NewBackoff(retryMin, retryMax)
	for {
		data, err := f.fetchOnce(ctx, job, hash)
		if err == nil {
			f.Cache.put(hash, data)
			return data, nil
		}
		if detail := f.Refusal(err); isPermanent(detail) {
			return nil, fmt.Errorf("the controllers refused the request: %s", detail.GetSentence())
		}
		delay := retry.NextBackOff()
		f.Log.Warn("cannot fetch a blob", "sha256", hash, "job", job, "retry_in", delay, "err", err)
		if !wake.Sleep(ctx, wake.Jitter(delay)) {
			return nil, fmt.Errorf("%w; last error: %w", ctx.Err(), err)
		}
	}
}

func (f *Fetcher) fetchOnce(ctx context.Context, job uint32, hash string) ([]byte, error) {
	res, err := f.GetBlob(ctx, &apiv1.GetBlobRequest{Sha256: hash, JobId: job})
	if err != nil {
		return nil, err
	}
	sum := sha256.Sum256(res.GetData())
	if hex.EncodeToString(sum[:]) != hash {
		return nil, fmt.Errorf("a controller sent data that does not match hash %s", hash)
	}
	return res.GetData(), nil
}

// isPermanent tells a refusal from errors that pass, such as an election or a network failure.
func isPermanent(detail *apiv1.ErrorDetail) bool {
	switch detail.GetReason() {
	case "BLOB_UNKNOWN", "NOT_OWNER", "NOT_ALLOWED", "JOB_UNKNOWN":
		return true
	default:
		return false
	}
}
