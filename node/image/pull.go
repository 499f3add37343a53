package image

import (
	"bufio"
	"bytes"
	"context"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"runtime"
	"sync/atomic"

	v1 "github.com/google/go-containerregistry/pkg/v1"
	"github.com/klauspost/compress/gzip"
	"github.com/klauspost/compress/zstd"
	"golang.org/x/sync/errgroup"

	"github.com/muster-hpc/muster/node/image/imagespec"
	"github.com/muster-hpc/muster/node/image/registry"
	"github.com/muster-hpc/muster/node/image/rootfs"
)

const (
	// layersOnDisk is how many compressed layers are downloading or waiting at once. Docker also downloads three.
	layersOnDisk = 3
	// maxZstdWindow bounds the memory of decompression, at what the zstd program accepts by default.
	maxZstdWindow = 128 << 20
)

// pull downloads the layers of an image, and unpacks each after its digest is verified.
type pull struct {
	session *session
	client  *registry.Client
	root    string
	layers  []v1.Descriptor
	// These count compressed bytes.
	total      int64
	downloaded atomic.Int64
	unpacked   atomic.Int64
}

func (s *session) pullImage(ctx context.Context, root string) (imagespec.Image, error) {
	client, err := registry.NewClient(ctx, s.reference, s.request.Registries)
	if err != nil {
		return imagespec.Image{}, err
	}
	manifest, err := client.Image(ctx, s.request.Digest, runtime.GOARCH)
	if err != nil {
		return imagespec.Image{}, err
	}
	p := &pull{session: s, client: client, root: root, layers: manifest.Layers}
	for _, layer := range p.layers {
		p.total += layer.Size
	}
	// An image whose compressed layers do not fit fails before it is downloaded, and before it evicts another.
	if err := s.space.reserve(p.total); err != nil {
		return imagespec.Image{}, err
	}
	if err := os.Mkdir(root, 0o755); err != nil {
		return imagespec.Image{}, err
	}
	if err := p.run(ctx); err != nil {
		return imagespec.Image{}, err
	}
	if err := rootfs.MakeWorkingDir(root, manifest.Config.WorkingDir, s.space.take); err != nil {
		return imagespec.Image{}, blameImage(err)
	}
	if err := rootfs.WriteConfig(root, manifest.Config, s.space.take); err != nil {
		return imagespec.Image{}, blameImage(err)
	}
	size, err := rootfs.Normalize(root)
	return imagespec.Image{Root: root, Config: manifest.Config, Bytes: size}, blameImage(err)
}

func (p *pull) run(ctx context.Context) error {
	group, ctx := errgroup.WithContext(ctx)
	group.Go(func() error {
		var downloads []chan struct{}
		for i := range p.layers {
			for next := len(downloads); next < min(i+layersOnDisk, len(p.layers)); next++ {
				done := make(chan struct{})
				downloads = append(downloads, done)
				group.Go(func() error { return p.download(ctx, next, done) })
			}
			select {
			case <-downloads[i]:
			case <-ctx.Done():
				return ctx.Err()
			}
			if err := p.unpack(ctx, i); err != nil {
				return blameImage(fmt.Errorf("layer %d: %w", i+1, err))
			}
		}
		return nil
	})
	return group.Wait()
}

func (p *pull) layerFile(i int) string {
	return filepath.Join(filepath.Dir(p.root), fmt.Sprintf("layer-%d", i))
}

// download closes done only after success.
func (p *pull) download(ctx context.Context, i int, done chan<- struct{}) error {
	if err := p.session.space.take(p.layers[i].Size); err != nil {
		return err
	}
	file, err := os.Create(p.layerFile(i))
	if err != nil {
		return err
	}
	defer file.Close()
	err = p.client.Download(ctx, p.layers[i], file, func(bytes int64) {
		p.downloaded.Add(bytes)
		p.report()
	})
	if err == nil {
		close(done)
	}
	return err
}

func (p *pull) unpack(ctx context.Context, i int) error {
	file, err := os.Open(p.layerFile(i))
	if err != nil {
		return err
	}
	defer file.Close()
	layer, err := decompress(&layerReader{ctx: ctx, file: file, pull: p})
	if err != nil {
		return err
	}
	defer layer.Close()
	if err := rootfs.ApplyLayer(p.root, layer, p.session.space.take); err != nil {
		return err
	}
	defer p.session.space.release(p.layers[i].Size)
	return os.Remove(file.Name())
}

func (p *pull) report() {
	progress := imagespec.Progress{Phase: imagespec.Downloading, Done: p.downloaded.Load(), Total: p.total}
	if progress.Done >= p.total {
		progress.Phase, progress.Done = imagespec.Unpacking, p.unpacked.Load()
	}
	p.session.report(progress)
}

// layerReader counts what is read, and stops when the fetch is cancelled.
type layerReader struct {
	ctx  context.Context
	file *os.File
	pull *pull
}

func (r *layerReader) Read(buffer []byte) (int, error) {
	if err := r.ctx.Err(); err != nil {
		return 0, err
	}
	n, err := r.file.Read(buffer)
	r.pull.unpacked.Add(int64(n))
	r.pull.report()
	return n, err
}

// decompress goes by the content, because media types are often wrong.
func decompress(layer io.Reader) (io.ReadCloser, error) {
	buffered := bufio.NewReaderSize(layer, 256<<10)
	start, _ := buffered.Peek(4) // A shorter layer is not compressed, and reading reports any error again.
	switch {
	case bytes.HasPrefix(start, []byte{0x1f, 0x8b}):
		return gzip.NewReader(buffered)
	case bytes.Equal(start, []byte{0x28, 0xb5, 0x2f, 0xfd}):
		decoder, err := zstd.NewReader(buffered, zstd.WithDecoderMaxWindow(maxZstdWindow))
		if err != nil {
			return nil, err
		}
		return decoder.IOReadCloser(), nil
	default:
		return io.NopCloser(buffered), nil
	}
}
