package blobs

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"log/slog"
	"strconv"
	"strings"
	"testing"
	"testing/synctest"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

var errUnknown = errors.New("unknown blob")

// scriptedFetcher gets the given answers in turn: a string is data, an error is a failure.
func scriptedFetcher(answers ...any) *Fetcher {
	return &Fetcher{
		Cache: new(Cache),
		Log:   slog.New(slog.DiscardHandler),
		GetBlob: func(context.Context, *apiv1.GetBlobRequest) (*apiv1.GetBlobResponse, error) {
			answer := answers[0] // a call too many panics
			answers = answers[1:]
			if err, failed := answer.(error); failed {
				return nil, err
			}
			return &apiv1.GetBlobResponse{Data: []byte(answer.(string))}, nil
		},
		Refusal: func(err error) *apiv1.ErrorDetail {
			if errors.Is(err, errUnknown) {
				return &apiv1.ErrorDetail{Reason: "BLOB_UNKNOWN", Sentence: "no such blob"}
			}
			return nil
		},
	}
}

func TestFetchRetriesUntilTheHashMatchesAndThenUsesTheCache(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := scriptedFetcher(errors.New("no leader"), "corrupt", "script")
		hash := fmt.Sprintf("%x", sha256.Sum256([]byte("script")))
		for range 2 {
			if data, err := f.Fetch(t.Context(), 1, hash); err != nil || string(data) != "script" {
				t.Fatalf("got %q, %v", data, err)
			}
		}
	})
}

func TestFetchDoesNotRetryARefusal(t *testing.T) {
	_, err := scriptedFetcher(errUnknown).Fetch(t.Context(), 1, "abc")
	if err == nil || !strings.Contains(err.Error(), "no such blob") {
		t.Errorf("got %v", err)
	}
}

func TestCacheEvictsTheLeastRecentlyUsedByCountAndBytes(t *testing.T) {
	var c Cache
	has := func(hash string) bool {
		_, ok := c.get(hash)
		return ok
	}
	for i := range maxCachedBlobs {
		c.put(strconv.Itoa(i), []byte{1})
	}
	c.get("0")
	c.put("new", []byte{1})
	if !has("0") || has("1") {
		t.Error("the wrong blob was evicted")
	}
	c.put("large", make([]byte, maxCachedBytes))
	if !has("large") || c.recency.Len() != 1 {
		t.Errorf("%d blobs with %d bytes are cached", c.recency.Len(), c.bytes)
	}
}
