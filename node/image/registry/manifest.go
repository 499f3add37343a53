package registry

import (
	"bytes"
	"context"
	"slices"
	"strings"

	v1 "github.com/google/go-containerregistry/pkg/v1"

	"github.com/muster-hpc/muster/node/image/imagespec"
)

const (
	// maxIndexDepth bounds indexes of indexes. Builders make one level.
	maxIndexDepth = 4
	// maxLayers is four times Docker's limit.
	maxLayers = 512
	// maxConfigBytes bounds the configuration, which is read into memory. Its build history can be long.
	maxConfigBytes = 8 << 20
	// maxLayerBytes keeps sums of sizes from overflowing.
	maxLayerBytes = 1 << 50
)

// Image is the manifest of an image for one platform.
type Image struct {
	// Layers are in order, the lowest first.
	Layers []v1.Descriptor
	Config imagespec.Config
}

// Image returns the Linux image for an architecture, in Go's spelling. The digest is that of an image or of an index.
func (c *Client) Image(ctx context.Context, digest, architecture string) (Image, error) {
	for range maxIndexDepth {
		manifest, err := c.getManifest(ctx, c.repository.Digest(digest))
		if err != nil {
			return Image{}, err
		}
		if manifest.MediaType.IsSchema1() {
			return Image{}, imagespec.Failf(imagespec.CauseInvalid, "the manifest has Docker's obsolete schema 1; push the image again with a current tool")
		}
		if !manifest.MediaType.IsIndex() {
			return c.readImage(ctx, manifest.Manifest, architecture)
		}
		if digest, err = selectPlatform(manifest.Manifest, architecture); err != nil {
			return Image{}, err
		}
	}
	return Image{}, imagespec.Failf(imagespec.CauseInvalid, "the image's indexes are nested more than %d deep", maxIndexDepth)
}

// selectPlatform prefers the baseline variant of an architecture, which every processor runs. An entry without a platform fits any.
func selectPlatform(rawIndex []byte, architecture string) (digest string, err error) {
	index, err := v1.ParseIndexManifest(bytes.NewReader(rawIndex))
	if err != nil {
		return "", imagespec.Failf(imagespec.CauseInvalid, "the image's index is not valid; push the image again")
	}
	var offered []string
	for _, entry := range index.Manifests {
		platform := entry.Platform
		switch {
		case platform == nil:
			if digest == "" {
				digest = entry.Digest.String()
			}
		case platform.OS != "linux" || platform.Architecture != architecture:
			offered = append(offered, platform.String())
		case slices.Contains([]string{"", "v1", "v8"}, platform.Variant):
			return entry.Digest.String(), nil
		default:
			digest = entry.Digest.String()
		}
	}
	if digest == "" {
		return "", wrongPlatform(strings.Join(offered, ", "), architecture)
	}
	return digest, nil
}

func wrongPlatform(offered, architecture string) error {
	return imagespec.Failf(imagespec.CauseInvalid, "the image is for %.200q, but this node is linux/%s; build the image for it, or choose other nodes", offered, architecture)
}

func (c *Client) readImage(ctx context.Context, rawManifest []byte, architecture string) (Image, error) {
	manifest, err := v1.ParseManifest(bytes.NewReader(rawManifest))
	if err != nil || !manifest.Config.MediaType.IsConfig() {
		return Image{}, imagespec.Failf(imagespec.CauseInvalid, "the name belongs to an artifact that is not a container image")
	}
	hasImpossibleSize := func(layer v1.Descriptor) bool { return layer.Size < 0 || layer.Size > maxLayerBytes }
	if len(manifest.Layers) > maxLayers || manifest.Config.Size > maxConfigBytes || slices.ContainsFunc(manifest.Layers, hasImpossibleSize) {
		return Image{}, imagespec.Failf(imagespec.CauseInvalid, "the image has more than %d layers, a layer of impossible size, or a configuration above %s",
			maxLayers, imagespec.FormatBytes(maxConfigBytes))
	}
	var rawConfig bytes.Buffer
	err = c.retry(ctx, func() error {
		rawConfig.Reset()
		return c.copyBlob(ctx, manifest.Config, &rawConfig, func(int64) {})
	})
	if err != nil {
		return Image{}, err
	}
	file, err := v1.ParseConfigFile(&rawConfig)
	if err != nil {
		return Image{}, imagespec.Failf(imagespec.CauseInvalid, "the image's configuration is not valid; build the image again")
	}
	isOtherSystem := file.OS != "" && file.OS != "linux"
	isOtherArchitecture := file.Architecture != "" && file.Architecture != architecture
	if isOtherSystem || isOtherArchitecture {
		return Image{}, wrongPlatform(file.OS+"/"+file.Architecture, architecture)
	}
	config := imagespec.Config{Env: file.Config.Env, Entrypoint: file.Config.Entrypoint, Cmd: file.Config.Cmd, WorkingDir: file.Config.WorkingDir}
	return Image{Layers: manifest.Layers, Config: config}, nil
}
