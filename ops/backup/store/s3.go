package store

import (
	"bytes"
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

// partSize is what an upload holds in memory. S3 allows 10,000 parts, so an archive may have 156 GiB.
const partSize = 16 << 20

// errAborted ends an upload whose producer failed. The producer's own error will not do: the S3 client takes
// io.ErrUnexpectedEOF for the end of the data, and would complete the upload.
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
	go func() {
		err := b.upload(ctx, name, content)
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
	uploadErr := <-uploaded
	if uploadErr != nil && !errors.Is(uploadErr, errAborted) {
		return 0, b.explain("write", name, uploadErr)
	}
	return out.count, writeErr
}

// upload sends a small archive in one request, so that a killed writer leaves no unfinished multipart upload behind.
func (b *bucket) upload(ctx context.Context, name string, content io.Reader) error {
	var first bytes.Buffer
	size, err := io.CopyN(&first, content, partSize)
	var body io.Reader = bytes.NewReader(first.Bytes())
	switch {
	case err == nil:
		body, size = io.MultiReader(body, content), -1
	case err != io.EOF:
		return err
	}
	// Buckets with object lock demand the MD5.
	options := minio.PutObjectOptions{PartSize: partSize, SendContentMd5: true, ContentType: "application/octet-stream"}
	_, err = b.client.PutObject(ctx, b.name, b.prefix+name, body, size, options)
	return err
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
		err = errors.New("access denied; the credentials need s3:ListBucket, s3:GetObject, s3:PutObject and s3:DeleteObject")
	}
	if errors.As(err, new(x509.UnknownAuthorityError)) {
		err = errors.New("the server's certificate is signed by an unknown CA; give that CA with --s3-ca-file")
	}
	return fmt.Errorf("%s %s at %s: %w", action, b.Location(name), b.client.EndpointURL(), err)
}
