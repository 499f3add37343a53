package store

import (
	"context"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"strings"

	"github.com/minio/minio-go/v7"
	"github.com/minio/minio-go/v7/pkg/s3utils"
)

// errAborted ends an upload whose producer failed. The producer's own error will not do: it may be io.EOF, which would complete
// the upload.
var errAborted = errors.New("the upload was aborted")

// bucket is a Store under a prefix of an S3 bucket.
type bucket struct {
	client *minio.Client
	name   string
	// prefix is empty or ends with a slash.
	prefix string
}

func openBucket(location string, options S3Options) (Store, error) {
	name, prefix, _ := strings.Cut(strings.TrimPrefix(location, s3Scheme), "/")
	// The location is not quoted, because people put passwords into URLs.
	if strings.ContainsAny(name, ":@") || s3utils.CheckValidBucketName(name) != nil {
		return nil, errors.New("invalid S3 bucket name: write s3://BUCKET/PREFIX, without credentials, and give the server with --s3-endpoint")
	}
	if prefix = strings.Trim(prefix, "/"); prefix != "" {
		prefix += "/"
	}
	client, err := options.newClient()
	if err != nil {
		return nil, err
	}
	return &bucket{client: client, name: name, prefix: prefix}, nil
}

func (b *bucket) Location(name string) string { return s3Scheme + b.name + "/" + b.prefix + name }

func (b *bucket) Put(ctx context.Context, name string, write func(io.Writer) error) (int64, error) {
	content, pipe := io.Pipe()
	uploaded := make(chan error, 1)
	sender := &upload{core: minio.Core{Client: b.client}, bucket: b.name, key: b.prefix + name}
	go func() {
		err := sender.send(ctx, content)
		content.CloseWithError(errAborted)
		uploaded <- err
	}()
	out := &countingWriter{out: pipe}
	writeErr := write(out)
	if writeErr == nil {
		pipe.Close()
	} else {
		pipe.CloseWithError(errAborted)
	}
	failure := writeErr
	if err := <-uploaded; err != nil && !errors.Is(err, errAborted) {
		failure = b.explain("write", name, err)
	}
	if failure == nil {
		return out.count, nil
	}
	if err := sender.abort(ctx); err != nil {
		return 0, fmt.Errorf("%w; its parts stay in the bucket until a lifecycle rule removes them: %v", failure, b.explain("abort the upload of", name, err))
	}
	return 0, failure
}

func (b *bucket) Get(ctx context.Context, name string) (io.ReadCloser, error) {
	body, _, _, err := minio.Core{Client: b.client}.GetObject(ctx, b.name, b.prefix+name, minio.GetObjectOptions{})
	if err != nil {
		return nil, b.explain("read", name, err)
	}
	return download{ReadCloser: body, location: b.Location(name)}, nil
}

// download keeps a broken connection from looking like a truncated archive.
type download struct {
	io.ReadCloser
	location string
}

func (d download) Read(p []byte) (int, error) {
	n, err := d.ReadCloser.Read(p)
	if err != nil && err != io.EOF {
		err = fmt.Errorf("the download of %s was interrupted: %w", d.location, err)
	}
	return n, err
}

func (b *bucket) List(ctx context.Context) ([]Object, error) {
	var objects []Object
	for info := range b.client.ListObjectsIter(ctx, b.name, minio.ListObjectsOptions{Prefix: b.prefix}) {
		if info.Err != nil {
			return nil, b.explain("list", "", info.Err)
		}
		if strings.HasSuffix(info.Key, "/") {
			continue
		}
		if len(objects) == maxObjects {
			return nil, tooManyObjects(b.Location(""))
		}
		objects = append(objects, Object{Name: strings.TrimPrefix(info.Key, b.prefix), Size: info.Size, Modified: info.LastModified})
	}
	return objects, ctx.Err() // a cancelled listing just ends
}

func (b *bucket) Delete(ctx context.Context, name string) error {
	if err := b.client.RemoveObject(ctx, b.name, b.prefix+name, minio.RemoveObjectOptions{}); err != nil {
		return b.explain("delete", name, err)
	}
	return nil
}

// explain adds the server and a remedy to the error of a request.
func (b *bucket) explain(action, name string, err error) error {
	switch minio.ToErrorResponse(err).Code {
	case minio.NoSuchKey:
		err = fs.ErrNotExist
	case minio.NoSuchBucket:
		err = fmt.Errorf("the bucket %s does not exist; create it first", b.name)
	case minio.InvalidAccessKeyID, minio.SignatureDoesNotMatch:
		err = errors.New("the server rejects the credentials; check the access key and its secret")
	case minio.AccessDenied:
		err = errors.New("access denied; the credentials need s3:ListBucket, s3:GetObject, s3:PutObject, s3:DeleteObject and s3:AbortMultipartUpload")
	}
	if errors.As(err, new(x509.UnknownAuthorityError)) {
		err = errors.New("the server's certificate is signed by an unknown CA; give that CA with --s3-ca-file")
	}
	return fmt.Errorf("%s %s at %s: %w", action, b.Location(name), b.client.EndpointURL(), err)
}
