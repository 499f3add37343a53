package layout

import (
	"encoding/json"
	"errors"
	"io"
	"io/fs"
	"maps"
	"path"
	"slices"
	"strings"

	"github.com/muster-hpc/muster/checkpoint/content"
	"github.com/muster-hpc/muster/proto/lazyregexp"
)

// Files of Orbax.
const (
	orbaxStepMetadata = "_CHECKPOINT_METADATA"
	orbaxTreeMetadata = "_METADATA"
	orbaxCommitted    = "commit_success.txt"
	orbaxV1Marker     = "orbax.checkpoint"
	ocdbtManifest     = "manifest.ocdbt"
)

var (
	// orbaxJSON are the JSON files that a restore reads besides _METADATA and the items.
	orbaxJSON = lazyregexp.New(`(^|/)(_sharding|_strings\.json|array_metadatas/process_\d+|metrics/metrics)$`)
	// ocdbtOfProcess is the database that one process wrote. The database above it is merged from all of them.
	ocdbtOfProcess = lazyregexp.New(`(^|/)ocdbt\.process_\d+/`)
	ocdbtDataFile  = lazyregexp.New(`(^|/)(ocdbt\.process_\d+/)?d/[0-9a-f]{32}$`)
	ocdbtData      = lazyregexp.New(`^(ocdbt\.process_\d+/)?d/`)
)

// orbax judges a checkpoint of Orbax. It gets its final name when the save has ended, but files may have been lost since:
// each item is checked against the metadata that lists its contents.
func (c *candidate) orbax() *doubt {
	if d := c.checkOrbaxItems(); d != nil {
		return d
	}
	hasItem := false
	for _, f := range c.files {
		prefix, name := path.Split(f.path)
		var d *doubt
		switch {
		case name == orbaxTreeMetadata:
			d = c.checkPyTree(prefix)
		case name == ocdbtManifest && !ocdbtOfProcess.MatchString(prefix):
			d = c.checkOCDBT(f)
		case ocdbtDataFile.MatchString(f.path):
			if manifest := ocdbtDataFile.ReplaceAllString(f.path, "${1}"+ocdbtManifest); c.find(manifest) == nil {
				d = torn("%s is missing", manifest)
			}
		}
		if d != nil {
			return d
		}
		hasItem = hasItem || !slices.Contains([]string{orbaxStepMetadata, orbaxCommitted, orbaxV1Marker}, f.path)
	}
	if !hasItem {
		return torn("it has metadata and no data")
	}
	if d := c.checkJSON(c.matching("", orbaxJSON)); d != nil {
		return d
	}
	if d := c.checkOrbaxCommitted(); d != nil {
		return d
	}
	return c.checkShardings()
}

// checkOrbaxItems checks the items that _CHECKPOINT_METADATA lists with their handlers. Only the v1 API needs the file.
func (c *candidate) checkOrbaxItems() *doubt {
	if c.find(orbaxStepMetadata) == nil && c.find(orbaxV1Marker) == nil {
		return nil
	}
	var metadata struct {
		Handlers json.RawMessage `json:"item_handlers"`
	}
	if d := c.parse(orbaxStepMetadata, &metadata); d != nil {
		return d
	}
	var single string
	if json.Unmarshal(metadata.Handlers, &single) == nil {
		return c.checkOrbaxItem("", single)
	}
	var handlers map[string]string
	if json.Unmarshal(metadata.Handlers, &handlers) != nil {
		return nil
	}
	for _, item := range slices.Sorted(maps.Keys(handlers)) {
		if d := c.checkOrbaxItem(item+"/", handlers[item]); d != nil {
			return d
		}
	}
	return nil
}

// checkOrbaxItem checks an item that one of Orbax's own handlers wrote. Other handlers may write anything, or nothing.
func (c *candidate) checkOrbaxItem(prefix, handler string) *doubt {
	switch path.Ext(handler) {
	case ".PyTreeCheckpointHandler", ".BasePyTreeCheckpointHandler", ".StandardCheckpointHandler", ".PyTreeHandler":
		if c.find(prefix+orbaxTreeMetadata) == nil {
			return torn("%s%s is missing", prefix, orbaxTreeMetadata)
		}
	case ".JsonCheckpointHandler", ".JsonHandler":
		files := c.matching(prefix, topLevelFile)
		if len(files) == 0 {
			return torn("%s has no file, and %s lists it", prefix, orbaxStepMetadata)
		}
		if prefix != "" { // otherwise the item's file lies among Orbax's markers
			return c.checkJSON(files)
		}
	}
	return nil
}

// pyTree is the contents of _METADATA.
type pyTree struct {
	Leaves map[string]struct {
		Keys []struct {
			Key string `json:"key"`
		} `json:"key_metadata"`
		Value struct {
			Type string `json:"value_type"`
			Skip bool   `json:"skip_deserialize"`
		} `json:"value_metadata"`
	} `json:"tree_metadata"`
	UsesOCDBT       *bool `json:"use_ocdbt"` // older versions do not say
	StoresAllChunks bool  `json:"store_array_data_equal_to_fill_value"`
}

// leavesOf returns the sorted names of the stored leaves that have one of the types.
func (t *pyTree) leavesOf(types ...string) (names []string) {
	for _, leaf := range t.Leaves {
		if leaf.Value.Skip || !slices.Contains(types, leaf.Value.Type) {
			continue
		}
		var keys []string
		for _, k := range leaf.Keys {
			keys = append(keys, k.Key)
		}
		names = append(names, strings.Join(keys, "."))
	}
	slices.Sort(names)
	return names
}

// checkPyTree checks that the leaves that _METADATA lists are stored. The OCDBT database is checked separately.
func (c *candidate) checkPyTree(prefix string) *doubt {
	var tree pyTree
	if d := c.parse(prefix+orbaxTreeMetadata, &tree); d != nil {
		return d
	}
	if len(tree.leavesOf("string")) > 0 && c.find(prefix+"_strings.json") == nil {
		return torn("%s_strings.json is missing", prefix)
	}
	arrays := tree.leavesOf("jax.Array", "np.ndarray", "scalar")
	if tree.UsesOCDBT != nil && !*tree.UsesOCDBT {
		return c.checkZarrArrays(prefix, arrays, tree.StoresAllChunks)
	}
	needsDatabase := tree.UsesOCDBT != nil && len(arrays) > 0
	if needsDatabase && c.find(prefix+ocdbtManifest) == nil {
		return torn("%s%s is missing", prefix, ocdbtManifest)
	}
	return nil
}

// checkShardings looks for a lost _sharding, without which JAX arrays can be restored only into given shardings. Orbax writes
// it unless told not to.
func (c *candidate) checkShardings() *doubt {
	for _, f := range c.files {
		prefix, name := path.Split(f.path)
		if name != orbaxTreeMetadata || c.find(prefix+"_sharding") != nil {
			continue
		}
		var tree pyTree
		if d := c.parse(f.path, &tree); d != nil {
			return d
		}
		if len(tree.leavesOf("jax.Array")) == 0 {
			continue
		}
		if d := c.checkNotRemoved(prefix, "_sharding"); d != nil {
			return d
		}
	}
	return nil
}

// checkOCDBT checks that the data files of a database hold every byte that its manifest refers to.
func (c *candidate) checkOCDBT(manifest file) *doubt {
	prefix, _ := path.Split(manifest.path)
	data, err := c.look.head(c.on(manifest.path), content.MaxOCDBTNode)
	if err != nil {
		return unreadable(manifest.path, err)
	}
	files := &ocdbtFiles{c: c, prefix: prefix, lastRead: manifest.path}
	err = content.WalkOCDBT(data, files)
	switch {
	case err == nil:
		return nil
	case files.doubt != nil:
		return files.doubt
	case !errors.Is(err, content.ErrUnknown):
		return torn("%s is torn: %v", files.lastRead, err)
	case len(c.matching(prefix, ocdbtData)) == 0:
		return torn("%s has no data files", manifest.path)
	}
	// A later version of the format must not stop jobs from resuming: Orbax's own rule, the final name, decides.
	return nil
}

// ocdbtFiles are the data files below a prefix of a candidate.
type ocdbtFiles struct {
	c        *candidate
	prefix   string
	lastRead string
	doubt    *doubt // why a method returned errDataFile
}

var errDataFile = errors.New("a data file is damaged or unreadable")

func (o *ocdbtFiles) Require(e content.Extent) error {
	name := o.prefix + e.Path
	f := o.c.find(name)
	switch {
	case f == nil:
		o.doubt = torn("%s is missing, which %s names", name, ocdbtManifest)
	case e.Length > uint64(f.size) || e.Offset > uint64(f.size)-e.Length:
		o.doubt = torn("%s is torn: it has %d bytes and should have at least %d", name, f.size, e.Offset+e.Length)
	default:
		return nil
	}
	return errDataFile
}

func (o *ocdbtFiles) Read(e content.Extent) ([]byte, error) {
	if err := o.Require(e); err != nil {
		return nil, err
	}
	o.lastRead = o.prefix + e.Path
	data := make([]byte, e.Length)
	o.doubt = o.c.inFile(*o.c.find(o.lastRead), func(r readerAt) error {
		_, err := io.ReadFull(io.NewSectionReader(r, int64(e.Offset), int64(e.Length)), data)
		return err
	})
	if o.doubt != nil {
		return nil, errDataFile
	}
	return data, nil
}

// checkOrbaxCommitted covers object stores, where renaming is not atomic and commit_success.txt is written last: if
// checkpoints beside this one have it, this one needs it too.
func (c *candidate) checkOrbaxCommitted() *doubt {
	if c.find(orbaxCommitted) != nil || c.parent == nil {
		return nil
	}
	beside := c.parent.entries[:min(len(c.parent.entries), 64)]
	isCommitted := make([]bool, len(beside))
	c.look.each(len(beside), func(i int) {
		if e := beside[i]; e.dir && e.name != c.name {
			_, err := fs.Stat(c.look.fsys, path.Join(c.parent.path, e.name, orbaxCommitted))
			isCommitted[i] = err == nil
		}
	})
	if i := slices.Index(isCommitted, true); i >= 0 {
		return torn("%s is missing, which %s has", orbaxCommitted, beside[i].name)
	}
	return nil
}
