package client

import (
	"context"
	"errors"
	"io"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/proto/muster/api/v1/apiv1connect"
)

// StreamBackup asks a controller for a backup, and returns the archive as it arrives. A nil key means the cluster's.
func (c *Client) StreamBackup(ctx context.Context, key *apiv1.BackupKey) (io.ReadCloser, error) {
	stream, err := c.Backups().CreateBackup(ctx, &apiv1.CreateBackupRequest{Key: key})
	if err != nil {
		return nil, err
	}
	return &backupReader{stream: stream}, nil
}

type backupReader struct {
	stream apiv1connect.BackupServiceCreateBackupClientStream
	unread []byte
	err    error
}

func (r *backupReader) Read(p []byte) (int, error) {
	for len(r.unread) == 0 {
		if r.err != nil {
			return 0, r.err
		}
		var response *apiv1.CreateBackupResponse
		response, r.err = r.stream.Receive()
		r.unread = response.GetData()
		if errors.Is(r.err, io.EOF) {
			r.err = io.EOF // readers compare with ==
		}
	}
	n := copy(p, r.unread)
	r.unread = r.unread[n:]
	return n, nil
}

func (r *backupReader) Close() error { return r.stream.Close() }
