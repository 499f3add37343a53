package store

import (
	"bytes"
	"context"
	"crypto/md5"
	"encoding/base64"
	"io"
	"time"

	"github.com/minio/minio-go/v7"
)

const (
	// partSize is what an upload holds in memory. S3 allows 10,000 parts, so an archive may have 156 GiB.
	partSize = 16 << 20
	// abortTimeout bounds the removal of a failed upload's parts, which delays the error and a controller's shutdown.
	abortTimeout = 5 * time.Second
)

var archiveOptions = minio.PutObjectOptions{ContentType: "application/octet-stream"}

// upload writes one object of unknown size. It sends the parts itself, because the S3 client's PutObject refuses an unknown size
// for Google Cloud Storage, and hides an abort that fails.
type upload struct {
	core        minio.Core
	bucket, key string
	// id is empty unless a multipart upload has begun.
	id string
}

// send stores content. After an error, the caller calls abort.
func (u *upload) send(ctx context.Context, content io.Reader) error {
	var part bytes.Buffer
	if err := readPart(&part, content); err != nil {
		return err
	}
	if part.Len() < partSize { // With one request, a killed writer leaves no parts behind.
		_, err := u.core.PutObject(ctx, u.bucket, u.key, bytes.NewReader(part.Bytes()), int64(part.Len()), contentMD5(&part), "", archiveOptions)
		return err
	}
	var err error
	if u.id, err = u.core.NewMultipartUpload(ctx, u.bucket, u.key, archiveOptions); err != nil {
		return err
	}
	var parts []minio.CompletePart
	for number := 1; part.Len() > 0; number++ {
		options := minio.PutObjectPartOptions{Md5Base64: contentMD5(&part)}
		sent, err := u.core.PutObjectPart(ctx, u.bucket, u.key, u.id, number, bytes.NewReader(part.Bytes()), int64(part.Len()), options)
		if err != nil {
			return err
		}
		parts = append(parts, minio.CompletePart{PartNumber: number, ETag: sent.ETag})
		if err := readPart(&part, content); err != nil {
			return err
		}
	}
	_, err = u.core.CompleteMultipartUpload(ctx, u.bucket, u.key, u.id, parts, minio.PutObjectOptions{})
	return err
}

// abort removes the parts that were sent, also if ctx has ended.
func (u *upload) abort(ctx context.Context) error {
	if u.id == "" {
		return nil
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), abortTimeout)
	defer cancel()
	err := u.core.AbortMultipartUpload(ctx, u.bucket, u.key, u.id)
	if minio.ToErrorResponse(err).Code == minio.NoSuchUpload {
		return nil
	}
	return err
}

// readPart replaces part with the next one. That is short or empty at the end of content.
func readPart(part *bytes.Buffer, content io.Reader) error {
	part.Reset()
	_, err := part.ReadFrom(io.LimitReader(content, partSize))
	return err
}

// contentMD5 returns the checksum that buckets with object lock demand.
func contentMD5(part *bytes.Buffer) string {
	sum := md5.Sum(part.Bytes())
	return base64.StdEncoding.EncodeToString(sum[:])
}
