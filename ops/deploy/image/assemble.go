package main

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	v1 "github.com/google/go-containerregistry/pkg/v1"
	"github.com/google/go-containerregistry/pkg/v1/empty"
	"github.com/google/go-containerregistry/pkg/v1/mutate"
	"github.com/google/go-containerregistry/pkg/v1/types"
)

const defaultPath = "PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"

// variableList begins the variable that tells `muster host run node` which others are the image's, and so may be given to jobs.
const variableList = "MUSTER_IMAGE_VARIABLES="

// ociLayerTypes renames Docker's layer types: some tools refuse an OCI manifest that has them.
var ociLayerTypes = map[types.MediaType]types.MediaType{
	types.DockerLayer:             types.OCILayer,
	types.DockerUncompressedLayer: types.OCIUncompressedLayer,
}

// assemble returns an OCI image of the base's layers and top.
func assemble(r recipe, base v1.Image, top v1.Layer) (v1.Image, error) {
	inherited, err := base.ConfigFile()
	if err != nil {
		return nil, err
	}
	if inherited.Architecture != "" && inherited.Architecture != r.platform.Architecture {
		return nil, fmt.Errorf("the base is for %s, but the programs are for %s", inherited.Architecture, r.platform.Architecture)
	}
	layers, err := base.Layers()
	if err != nil {
		return nil, err
	}
	image := mutate.ConfigMediaType(mutate.MediaType(empty.Image, types.OCIManifestSchema1), types.OCIConfigJSON)
	for _, layer := range append(layers, top) {
		mediaType, err := layer.MediaType()
		if err != nil {
			return nil, err
		}
		if renamed, ok := ociLayerTypes[mediaType]; ok {
			mediaType = renamed
		}
		image, err = mutate.Append(image, mutate.Addendum{Layer: layer, MediaType: mediaType, History: v1.History{Created: v1.Time{Time: r.created}}})
		if err != nil {
			return nil, err
		}
	}
	config, err := image.ConfigFile()
	if err != nil {
		return nil, err
	}
	config.OS = r.platform.OS
	config.Architecture = r.platform.Architecture
	config.Created = v1.Time{Time: r.created}
	config.Config = processConfig(r, inherited.Config)
	return mutate.ConfigFile(image, config)
}

// processConfig keeps the base's variables and labels, which CUDA images need, but not its user or entry point.
func processConfig(r recipe, base v1.Config) v1.Config {
	config := v1.Config{Cmd: []string{"bash"}, Labels: map[string]string{}}
	config.Env = slices.DeleteFunc(slices.Clone(base.Env), func(variable string) bool { return strings.HasPrefix(variable, variableList) })
	hasPath := slices.ContainsFunc(config.Env, func(variable string) bool { return strings.HasPrefix(variable, "PATH=") })
	if !hasPath {
		config.Env = append(config.Env, defaultPath)
	}
	config.Env = append(config.Env, listVariables(config.Env))
	maps.Copy(config.Labels, base.Labels)
	maps.Copy(config.Labels, map[string]string{
		"org.opencontainers.image.title":       "Muster",
		"org.opencontainers.image.description": "Controller, agent and commands of the Muster workload manager",
		"org.opencontainers.image.source":      "https://github.com/muster-hpc/muster",
		"org.opencontainers.image.licenses":    "Apache-2.0",
		"org.opencontainers.image.version":     r.version,
		"org.opencontainers.image.revision":    r.revision,
		"org.opencontainers.image.created":     r.created.Format(time.RFC3339),
	})
	return config
}

func listVariables(environment []string) string {
	var names []string
	for _, variable := range environment {
		name, _, _ := strings.Cut(variable, "=")
		names = append(names, name)
	}
	return variableList + strings.Join(names, ",")
}
