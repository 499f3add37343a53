package bench

import (
	"bytes"
	"compress/gzip"
	"context"
	"fmt"
	"io"
	"net/http"
	"path/filepath"
	"slices"
	"time"

	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/muster-hpc/muster/cmd/internal/tools/dev"
	"github.com/muster-hpc/muster/ops/pki"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/proto/muster/api/v1/apiv1connect"
	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"
	"github.com/muster-hpc/muster/rpc"
)

const (
	// firstPollerUID is above the ids of real accounts.
	firstPollerUID = 2_000_000
	// pollerTokenLifetime outlasts the longest run.
	pollerTokenLifetime = rpc.MaxTokenLifetime
)

// poller is an API client with a connection of its own to the leader. It stands for a program on another machine, so it reads
// its listings without spending this machine's CPU on decoding them. JSON pollers accept gzip, as HTTP libraries do by default.
type poller struct {
	transport  *http.Transport
	url, token string
	json       bool
	// minBytes is nine tenths of the size of a listing that was decoded and found complete.
	minBytes int64
}

func (r *run) connectPollers(ctx context.Context, kind pollerKind) ([]*poller, error) {
	status, err := r.cluster.Status(ctx)
	if err != nil {
		return nil, err
	}
	leader := slices.IndexFunc(status.Processes, func(p dev.ProcessStatus) bool { return p.Name == status.Leader })
	agent := slices.IndexFunc(status.Processes, func(p dev.ProcessStatus) bool { return len(p.Nodes) > 0 })
	if leader < 0 || agent < 0 {
		return nil, fmt.Errorf("the cluster in %s has no leader or no node", status.Dir)
	}
	node := status.Processes[agent].Nodes[0]
	identity, err := pki.Load(filepath.Join(r.cluster.Dir(), node, "tls"))
	if err != nil {
		return nil, err
	}
	var crowd []*poller
	for i := range pollerCount {
		// Signed as the node's agent would for a user who is logged in there.
		uid := uint32(firstPollerUID + i%kind.users)
		token, err := rpc.SignToken(&nodev1.UserToken{
			Uid: uid, Gid: uid, User: fmt.Sprintf("poller%d", uid), Node: node, Audience: nodev1.TokenAudience_TOKEN_AUDIENCE_CONTROLLERS,
			Issued: timestamppb.Now(), Expires: timestamppb.New(time.Now().Add(pollerTokenLifetime - time.Minute)),
		}, identity.Certificate)
		if err != nil {
			return nil, err
		}
		crowd = append(crowd, &poller{
			transport: &http.Transport{TLSClientConfig: rpc.CheckingTLS(identity.Roots, rpc.RoleController, ""), ForceAttemptHTTP2: true, DisableCompression: true},
			url:       "https://" + status.Processes[leader].Address + apiv1connect.JobServiceListJobsProcedure,
			token:     token,
			json:      kind.json,
		})
	}
	size, err := crowd[0].verifyListing(ctx)
	if err != nil {
		crowd[0].close()
		return nil, err
	}
	for _, poller := range crowd {
		poller.minBytes = size * 9 / 10
	}
	return crowd, nil
}

func (p *poller) close() { p.transport.CloseIdleConnections() }

// fetch copies a listing of polledJobs complete job records to out, as it comes over the wire.
func (p *poller) fetch(ctx context.Context, out io.Writer) (size int64, err error) {
	marshal, contentType, encoding := proto.Marshal, "application/proto", "identity"
	if p.json {
		marshal, contentType, encoding = protojson.Marshal, "application/json", "gzip"
	}
	body, err := marshal(&apiv1.ListJobsRequest{Filter: &apiv1.JobFilter{Active: true}, Page: &apiv1.Page{Size: polledJobs}})
	if err != nil {
		return 0, err
	}
	request, err := http.NewRequestWithContext(ctx, http.MethodPost, p.url, bytes.NewReader(body))
	if err != nil {
		return 0, err
	}
	request.Header.Set("Authorization", "Bearer "+p.token)
	request.Header.Set("Content-Type", contentType)
	request.Header.Set("Accept-Encoding", encoding)
	response, err := p.transport.RoundTrip(request)
	if err != nil {
		return 0, fmt.Errorf("list jobs: %w", err)
	}
	defer response.Body.Close()
	if response.StatusCode != http.StatusOK {
		message, _ := io.ReadAll(response.Body)
		return 0, fmt.Errorf("list jobs: %s: %s", response.Status, message)
	}
	return io.Copy(out, response.Body)
}

func (p *poller) list(ctx context.Context) error {
	size, err := p.fetch(ctx, io.Discard)
	if err == nil && size < p.minBytes {
		return fmt.Errorf("a listing has %d bytes, and a complete one at least %d", size, p.minBytes)
	}
	return err
}

// verifyListing decodes one listing, checks that it is complete, and returns its size on the wire.
func (p *poller) verifyListing(ctx context.Context) (size int64, err error) {
	var received bytes.Buffer
	if size, err = p.fetch(ctx, &received); err != nil {
		return 0, err
	}
	body, unmarshal := received.Bytes(), proto.Unmarshal
	if p.json {
		unmarshal = protojson.Unmarshal
		reader, err := gzip.NewReader(&received)
		if err != nil {
			return 0, fmt.Errorf("decompress a listing: %w", err)
		}
		if body, err = io.ReadAll(reader); err != nil {
			return 0, fmt.Errorf("decompress a listing: %w", err)
		}
	}
	var page apiv1.ListJobsResponse
	if err := unmarshal(body, &page); err != nil {
		return 0, fmt.Errorf("decode a listing: %w", err)
	}
	if len(page.Jobs) != polledJobs {
		return 0, fmt.Errorf("a listing has %d of %d jobs", len(page.Jobs), polledJobs)
	}
	return size, nil
}
