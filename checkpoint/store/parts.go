package store

import (
	"cmp"
	"fmt"
	"io/fs"
	"maps"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"github.com/muster-hpc/muster/proto/lazyregexp"
)

var (
	// stateFile is a file of weights or other training state.
	stateFile = lazyregexp.New(`\.(pt|pth|bin|ckpt|safetensors|distcp|npz|npy|msgpack|pkl|h5|gguf|onnx|tar)$`)
	// shardNumber numbers the files of one part. It changes with the number of processes, or with the step.
	shardNumber = lazyregexp.New(`(?i)[-_]?\d+[-_]of[-_]\d+|^__\d+_\d+|(rank|shard|process|worker|rng_state|random_states|step|iter|epoch)[-_=]?\d+(_\d+)*`)
	anyNumber   = lazyregexp.New(`\d+`)
)

// holdLastCopies holds each checkpoint that has a part which no newer checkpoint of its series has that stays.
func (s *pointerSearch) holdLastCopies() error {
	shrinks := map[string]bool{}
	for _, c := range s.subjects {
		shrinks[c.Series] = shrinks[c.Series] || !c.Stays
	}
	type part struct{ series, name string }
	kept := map[part]bool{}
	newestFirst := slices.Clone(s.subjects)
	slices.Reverse(newestFirst) // of equal steps, the last one saved
	slices.SortStableFunc(newestFirst, func(a, b subject) int { return cmp.Compare(b.Step, a.Step) })
	for _, c := range newestFirst {
		if !shrinks[c.Series] || !c.Complete {
			continue
		}
		parts := map[string]string{}
		if err := s.findParts(c, c.Path, "", parts); err != nil {
			return err
		}
		for _, name := range slices.Sorted(maps.Keys(parts)) {
			if !c.Stays && s.held[c.Path] == "" && !kept[part{c.Series, name}] {
				s.hold(c, fmt.Sprintf("it has the last copy of %s", strings.TrimPrefix(parts[name], c.Path+"/")))
			}
		}
		if c.Stays || s.held[c.Path] != "" {
			for name := range parts {
				kept[part{c.Series, name}] = true
			}
		}
	}
	return nil
}

// findParts adds the state files in dir, and the checkpoint's subdirectories that have a file, to parts: a path for each name that partName
// gives. above is that name of dir, "" for the checkpoint itself.
func (s *pointerSearch) findParts(c subject, dir, above string, parts map[string]string) error {
	return s.list(dir, func(path string, e fs.DirEntry) error {
		name := filepath.Join(above, partName(e.Name(), c.Step))
		if strings.HasPrefix(e.Name(), ".") {
			return nil
		}
		if e.IsDir() {
			return s.findParts(c, path, name, parts)
		}
		if stateFile.MatchString(e.Name()) {
			parts[name] = path
		}
		if top, _, isBelow := strings.Cut(name, "/"); isBelow {
			parts[top], _, _ = strings.Cut(strings.TrimPrefix(path, c.Path+"/"), "/")
		}
		return nil
	})
}

// partName returns a file's name without the numbers of its rank, its shard and its step. Other numbers may tell models apart.
func partName(name string, step uint64) string {
	return anyNumber.ReplaceAllStringFunc(shardNumber.ReplaceAllString(name, "${1}"), func(digits string) string {
		if n, err := strconv.ParseUint(digits, 10, 64); err == nil && n == step && step > 0 {
			return "N"
		}
		return digits
	})
}
