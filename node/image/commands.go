package image

import (
	"context"
	"io"
	"os"
	"path/filepath"

	"golang.org/x/sys/unix"

	"github.com/muster-hpc/muster/node/image/imagespec"
	"github.com/muster-hpc/muster/node/image/registry"
	"github.com/muster-hpc/muster/node/image/rootfs"
	"github.com/muster-hpc/muster/node/image/squashfs"
)

// Resolve answers a request with the digest that its reference has now.
func Resolve(in io.Reader, out io.Writer) error { return serve(in, out, (*session).resolve) }

// Fetch unpacks the image of a request, and answers with the image's root and configuration.
func Fetch(in io.Reader, out io.Writer) error { return serve(in, out, (*session).fetch) }

func (s *session) resolve(ctx context.Context) (imagespec.Event, error) {
	digest, err := s.findDigest(ctx)
	return imagespec.Event{Resolved: &imagespec.Resolved{Digest: digest}}, err
}

func (s *session) findDigest(ctx context.Context) (string, error) {
	if s.reference.Digest != "" {
		return s.reference.Digest, nil
	}
	if !s.reference.IsPath() {
		client, err := registry.NewClient(ctx, s.reference, s.request.Registries)
		if err != nil {
			return "", err
		}
		return client.Resolve(ctx, s.reference.Tag)
	}
	if info, err := os.Stat(s.path()); err == nil && info.IsDir() {
		return "", nil
	}
	file, err := squashfs.Open(s.path())
	if err != nil {
		return "", blamePath(err)
	}
	defer file.Close()
	return file.Digest(ctx, s.request.DigestDir, s.report)
}

func (s *session) path() string {
	if filepath.IsAbs(s.reference.Path) {
		return filepath.Clean(s.reference.Path)
	}
	return filepath.Join("/", s.request.WorkDir, s.reference.Path)
}

func (s *session) fetch(ctx context.Context) (imagespec.Event, error) {
	if s.request.Digest == "" {
		image, err := s.readDirectory()
		return imagespec.Event{Fetched: &image}, err
	}
	if err := os.Mkdir(s.request.Destination, 0o700); err != nil {
		return imagespec.Event{}, err
	}
	unpack := s.pullImage
	if s.reference.IsPath() {
		unpack = s.unpackSquashfs
	}
	image, err := unpack(ctx, filepath.Join(s.request.Destination, imagespec.RootName))
	if err != nil {
		return imagespec.Event{}, err
	}
	// The space was estimated until now.
	if err := s.space.reserve(image.Bytes); err != nil {
		return imagespec.Event{}, err
	}
	return imagespec.Event{Fetched: &image}, syncFileSystem(image.Root)
}

func (s *session) readDirectory() (imagespec.Image, error) {
	if !s.reference.IsPath() {
		return imagespec.Image{}, imagespec.Failf(imagespec.CauseOther, "the agent asked for the image without a digest")
	}
	root, err := filepath.EvalSymlinks(s.path())
	if err != nil {
		return imagespec.Image{}, blamePath(err)
	}
	if _, err := os.Stat(root + "/."); err != nil {
		return imagespec.Image{}, blamePath(err)
	}
	config, err := rootfs.ReadConfig(root)
	if err != nil {
		return imagespec.Image{}, imagespec.Failf(imagespec.CauseInvalid, "cannot read the image's configuration: %v", err)
	}
	return imagespec.Image{Root: root, Config: config}, nil
}

func (s *session) unpackSquashfs(ctx context.Context, root string) (imagespec.Image, error) {
	file, err := squashfs.Open(s.path())
	if err != nil {
		return imagespec.Image{}, blamePath(err)
	}
	defer file.Close()
	digest, err := file.Digest(ctx, s.request.DigestDir, s.report)
	if err != nil {
		return imagespec.Image{}, err
	}
	if digest != s.request.Digest {
		return imagespec.Image{}, imagespec.Failf(imagespec.CauseChanged,
			"the file has changed since the job first used it (%s, now %s); restore the file, or submit a new job", s.request.Digest, digest)
	}
	if err := file.Unpack(ctx, root, s.space.reserve, s.report); err != nil {
		return imagespec.Image{}, err
	}
	bytes, err := rootfs.Normalize(root)
	if err != nil {
		return imagespec.Image{}, blameImage(err)
	}
	config, err := rootfs.ReadConfig(root)
	return imagespec.Image{Root: root, Config: config, Bytes: bytes}, blameImage(err)
}

// syncFileSystem makes the image survive a crash of the node. One call is far cheaper than one for each file.
func syncFileSystem(path string) error {
	dir, err := os.Open(path)
	if err != nil {
		return err
	}
	defer dir.Close()
	return os.NewSyscallError("syncfs", unix.Syncfs(int(dir.Fd())))
}
