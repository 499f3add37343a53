package store

import (
	"bytes"
	"context"
	"crypto/md5"
	"crypto/rand"
	"encoding/base64"
	"encoding/xml"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/minio/minio-go/v7"
	"github.com/minio/minio-go/v7/pkg/credentials"
)

// googleStorage imitates the uploads of Google Cloud Storage's XML API, for one object. It is the client's whole transport, so no
// request leaves the process.
type googleStorage struct {
	object []byte
	// parts are those of the unfinished upload, by their ETag; nil if there is none.
	parts       map[string][]byte
	deniesAbort bool
}

func (g *googleStorage) open(t *testing.T) *bucket {
	options := &minio.Options{Creds: credentials.NewStaticV4("id", "secret", ""), Secure: true, Region: "auto", Transport: g, MaxRetries: 1}
	client, err := minio.New("storage.googleapis.com", options)
	if err != nil {
		t.Fatal(err)
	}
	return &bucket{client: client, name: "backups"}
}

func (g *googleStorage) RoundTrip(request *http.Request) (*http.Response, error) {
	if err := request.Context().Err(); err != nil {
		return nil, err
	}
	var body []byte
	if request.Body != nil {
		body, _ = io.ReadAll(request.Body) // the checksum covers a short read
	}
	response := httptest.NewRecorder()
	if status, code := g.serve(response, request, body); code != "" {
		response.WriteHeader(status)
		fmt.Fprintf(response, "<Error><Code>%s</Code></Error>", code)
	}
	return response.Result(), nil
}

// serve returns the status and code of a refusal.
func (g *googleStorage) serve(w http.ResponseWriter, r *http.Request, body []byte) (status int, code string) {
	sum, query := md5.Sum(body), r.URL.Query()
	switch {
	case r.ContentLength != int64(len(body)):
		return http.StatusLengthRequired, "MissingContentLength"
	case r.Method == http.MethodPut && r.Header.Get("Content-MD5") != base64.StdEncoding.EncodeToString(sum[:]):
		return http.StatusBadRequest, "BadDigest"
	case r.Method == http.MethodPut && query.Has("partNumber"):
		etag := fmt.Sprintf("%x", sum)
		g.parts[etag] = body
		w.Header().Set("ETag", `"`+etag+`"`)
	case r.Method == http.MethodPut:
		g.object = body
	case query.Has("uploads"):
		g.parts = map[string][]byte{}
		fmt.Fprint(w, "<InitiateMultipartUploadResult><UploadId>u</UploadId></InitiateMultipartUploadResult>")
	case r.Method == http.MethodPost:
		return g.complete(w, body)
	case g.deniesAbort:
		return http.StatusForbidden, "AccessDenied"
	default:
		g.parts = nil
		w.WriteHeader(http.StatusNoContent)
	}
	return 0, ""
}

func (g *googleStorage) complete(w io.Writer, body []byte) (status int, code string) {
	var list struct{ Part []struct{ ETag string } }
	if xml.Unmarshal(body, &list) != nil {
		return http.StatusBadRequest, "MalformedXML"
	}
	var object []byte
	for i, listed := range list.Part {
		part := g.parts[strings.Trim(listed.ETag, `"`)]
		if isLast := i == len(list.Part)-1; len(part) == 0 || !isLast && len(part) < 5<<20 {
			return http.StatusBadRequest, "InvalidPart"
		}
		object = append(object, part...)
	}
	g.object, g.parts = object, nil
	fmt.Fprint(w, "<CompleteMultipartUploadResult><Bucket>backups</Bucket></CompleteMultipartUploadResult>")
	return 0, ""
}

func TestGoogleCloudStorageTakesArchivesOfAnySize(t *testing.T) {
	data := make([]byte, partSize+1)
	rand.Read(data)
	for _, size := range []int{0, partSize - 1, partSize, partSize + 1} {
		server := new(googleStorage)
		_, err := server.open(t).Put(t.Context(), "a", func(w io.Writer) error {
			_, err := w.Write(data[:size])
			return err
		})
		if err != nil || !bytes.Equal(server.object, data[:size]) {
			t.Errorf("%d of %d bytes are stored: %v", len(server.object), size, err)
		}
	}
}

func TestTheRemainsOfAFailedUploadAreRemovedOrReported(t *testing.T) {
	for _, deniesAbort := range []bool{false, true} {
		server := &googleStorage{deniesAbort: deniesAbort}
		ctx, cancel := context.WithCancel(t.Context())
		_, err := server.open(t).Put(ctx, "a", func(w io.Writer) error {
			_, err := w.Write(make([]byte, partSize+1))
			cancel()
			return errors.Join(err, ctx.Err())
		})
		cancel()
		if !errors.Is(err, context.Canceled) || server.object != nil {
			t.Fatalf("the cancelled upload has stored %d bytes: %v", len(server.object), err)
		}
		partsStay, namesPermission := server.parts != nil, strings.Contains(err.Error(), "s3:AbortMultipartUpload")
		if partsStay != deniesAbort || namesPermission != deniesAbort {
			t.Errorf("abort denied: %t, parts stay: %t, error: %v", deniesAbort, partsStay, err)
		}
	}
}
