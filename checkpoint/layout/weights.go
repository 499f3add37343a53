package layout

import (
	"bytes"
	"encoding/binary"
	"errors"
	"io"
	"path"
	"slices"

	"github.com/muster-hpc/muster/checkpoint/content"
	"github.com/muster-hpc/muster/proto/lazyregexp"
)

// Bounds of the search for an optimizer's state.
const (
	maxSearchedFiles = 16       // of each kind in a checkpoint; every rank saves the same kinds of state
	searchPiece      = 1 << 20  // bytes read at a time
	maxTensorNames   = 16 << 20 // bytes of a safetensors header
)

var (
	// optimizerPath is a file that holds an optimizer's state, by its path in the checkpoint.
	optimizerPath = lazyregexp.New(`(?i)(^|[/_.-])(optim|optimizers?|opt_state)([/_.-]|$)`)
	// keyIndex is a file that lists the keys of what was saved: of PyTorch's distributed checkpoint, Orbax, and sharded safetensors.
	keyIndex = lazyregexp.New(`(^|/)((__\d+)?\.metadata|_METADATA|[^/]*\.index\.json)$`)
	// optimizerKeys occur in the keys of an optimizer's state. A bare "optim" is not among them: .metadata also has the checkpoint's path.
	optimizerKeys = []string{
		"optimizer.", "optimizers.", "optim.", "optimizer/", "optimizer_state", "opt_state", "param_groups", "exp_avg", "momentum_buffer",
		`"optimizer"`, "'optimizer'", "\x09optimizer", "\x09\x00\x00\x00optimizer",
	}
)

// weightsOnly reports whether a complete checkpoint has no state of an optimizer in any file that could show one. If a file cannot be read,
// or the training code committed or described the checkpoint, it is not taken for weights only.
func (c *candidate) weightsOnly() bool {
	if c.layout == declared || c.layout == described || optimizerPath.MatchString(c.name) {
		return false
	}
	if recorded, isSame := c.recorded(); isSame { // The search may have to read gigabytes.
		return recorded.WeightsOnly
	}
	for _, f := range c.files {
		// Megatron-LM's model_optim_rng.pt has that name also without an optimizer.
		if optimizerPath.MatchString(f.path) && path.Base(f.path) != "model_optim_rng.pt" {
			return false
		}
	}
	searched := map[string]int{}
	for _, f := range c.files {
		kind := path.Ext(f.path)
		if searched[kind] == maxSearchedFiles {
			continue
		}
		has, isSearchable := c.mayHaveOptimizer(f)
		if has {
			return false
		}
		if isSearchable {
			searched[kind]++
		}
	}
	return len(searched) > 0
}

// mayHaveOptimizer searches one file, if it is of a kind that has the keys of what was saved.
func (c *candidate) mayHaveOptimizer(f file) (has, isSearchable bool) {
	var search func(readerAt) (bool, error)
	switch ext := path.Ext(f.path); {
	case keyIndex.MatchString(f.path):
		search = func(r readerAt) (bool, error) { return hasOptimizerKey(r, 0, f.size) }
	case ext == ".safetensors":
		search = tensorsHaveOptimizer
	case slices.Contains([]string{".pt", ".pth", ".bin", ".ckpt", ".tar"}, ext):
		search = func(r readerAt) (bool, error) {
			a, err := content.OpenArchive(r, f.size)
			return err != nil || !a.Lacks("param_groups", "optimizer_state", "exp_avg"), nil
		}
	default:
		return false, false
	}
	failure := c.inFile(f, func(r readerAt) (err error) {
		has, err = search(r)
		return err
	})
	return has || failure != nil, true
}

func tensorsHaveOptimizer(r readerAt) (bool, error) {
	var length [8]byte
	if _, err := r.ReadAt(length[:], 0); err != nil {
		return false, err
	}
	return hasOptimizerKey(r, 8, int64(min(binary.LittleEndian.Uint64(length[:]), maxTensorNames)))
}

// hasOptimizerKey searches a part of a file for optimizerKeys.
func hasOptimizerKey(r io.ReaderAt, offset, size int64) (bool, error) {
	const overlap = 32 // longer than any key
	buffer := make([]byte, min(size, searchPiece+overlap))
	for at := int64(0); at < size; at += searchPiece {
		n, err := r.ReadAt(buffer[:min(int64(len(buffer)), size-at)], offset+at)
		if err != nil && !errors.Is(err, io.EOF) {
			return false, err
		}
		for _, key := range optimizerKeys {
			if bytes.Contains(buffer[:n], []byte(key)) {
				return true, nil
			}
		}
	}
	return false, nil
}
