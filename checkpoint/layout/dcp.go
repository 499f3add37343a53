package layout

import (
	"fmt"
	"io"
	"maps"
	"path"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/muster-hpc/muster/checkpoint/content"
	"github.com/muster-hpc/muster/proto/lazyregexp"
)

var (
	rankMetadata      = lazyregexp.New(`^__(\d+)\.metadata$`)
	temporaryMetadata = lazyregexp.New(`^(__\d+)?\.metadata\.tmp$`)
	// savedBeside are files that training code saves beside the shards, such as the state of a data loader.
	savedBeside = lazyregexp.New(`\.(pt|safetensors)$`)
)

// plainDistributed judges a directory that is one distributed checkpoint, with what the training code saved beside the shards.
func (c *candidate) plainDistributed() *doubt {
	if d := c.checkNotTorn(c.matching("", savedBeside)); d != nil {
		return d
	}
	return c.distributed("")
}

// distributed judges a PyTorch distributed checkpoint (DCP) below a prefix ("" or "sub/"). Every rank writes shards, then the
// coordinator writes .metadata under another name and renames it. A save over an older checkpoint leaves the old .metadata in
// place until then. Ranks and threads with nothing to save leave empty shards, which .metadata does not name.
func (c *candidate) distributed(prefix string) *doubt {
	shards := c.matching(prefix, shardFile)
	global, perRank := c.find(prefix+".metadata"), c.matching(prefix, rankMetadata)
	if global == nil && len(perRank) == 0 {
		if len(shards) == 0 {
			return torn("%s has no shards", strings.TrimSuffix(path.Join(c.name, prefix), "/"))
		}
		return torn("%s.metadata is missing: the save did not finish", prefix)
	}
	if leftovers := c.matching(prefix, temporaryMetadata); len(leftovers) > 0 {
		return torn("%s is left over: a save over this checkpoint did not finish", leftovers[0].path)
	}
	if global == nil { // PyTorch reads the ranks' metadata only then
		return c.distributedPerRank(prefix, shards, len(perRank))
	}
	if global.size > maxHashed && c.isEntered() { // It was parsed then, and neither it nor a shard has changed.
		return nil
	}
	// Large metadata is parsed only once, so that waits until the save has settled.
	isLarge := global.size > maxHashed
	if isLarge && c.look.o.Writing && c.look.o.Now.Sub(c.lastOwnWrite()) < settle {
		return torn("it is still being written")
	}
	sizes := map[string]uint64{}
	if d := c.readShardSizes(*global, shards, sizes); d != nil {
		return d
	}
	return c.checkShards(prefix, sizes)
}

// lastOwnWrite returns the newest time of the files of the candidate's layout.
func (c *candidate) lastOwnWrite() time.Time {
	return slices.MaxFunc(c.files, func(a, b file) int { return a.changed.Compare(b.changed) }).changed
}

// distributedPerRank judges a save with use_collectives=False, in which each rank writes __RANK.metadata for its own shards
// whenever it is done.
func (c *candidate) distributedPerRank(prefix string, shards []file, ranks int) *doubt {
	shardsOfRank := map[int][]file{}
	for _, f := range shards {
		rank := rankOfShard(path.Base(f.path))
		shardsOfRank[rank] = append(shardsOfRank[rank], f)
		ranks = max(ranks, rank+1)
	}
	sizes := map[string]uint64{}
	for rank := range max(ranks, c.look.o.Ranks) {
		name := fmt.Sprintf("%s__%d.metadata", prefix, rank)
		metadata := c.find(name)
		if metadata == nil {
			return torn("%s is missing: rank %d did not finish its save", name, rank)
		}
		if d := c.readShardSizes(*metadata, shardsOfRank[rank], sizes); d != nil {
			return d
		}
	}
	if d := c.checkShards(prefix, sizes); d != nil {
		return d
	}
	if c.look.o.Ranks > 0 || c.look.o.LikelyRanks == ranks {
		return nil
	}
	return c.confirmRanks(prefix, ranks)
}

// rankOfShard returns the rank in the name of a shard, at most maxFiles.
func rankOfShard(name string) int {
	digits, _, _ := strings.Cut(strings.TrimPrefix(name, "__"), "_")
	rank, _ := strconv.Atoi(digits) // the largest int if it overflows
	return min(rank, maxFiles)
}

// confirmRanks takes the number of ranks from the neighbors, because no file records it and the last ranks may be missing. The
// number is confirmed by a neighbor with as many ranks, or by a later save, if no neighbor has more.
func (c *candidate) confirmRanks(prefix string, ranks int) *doubt {
	countRanks := func(neighbor string) (n int) {
		for _, name := range c.listNeighbor(neighbor, prefix) {
			if rankMetadata.MatchString(name) {
				n++
			}
		}
		return n
	}
	previous, next := c.neighbors()
	before, after := countRanks(previous), countRanks(next)
	wasFollowed := next != "" && max(before, after) < ranks
	if before == ranks || after == ranks || wasFollowed {
		return nil
	}
	return c.unconfirmed("%d ranks saved without collectives, and no neighboring checkpoint confirms the number of ranks", ranks)
}

// readShardSizes adds the sizes that a metadata file expects of shards, by name; 0 where it does not say. The file must be whole
// and must not be older than the given shards.
func (c *candidate) readShardSizes(metadata file, shards []file, sizes map[string]uint64) *doubt {
	if d := c.older(metadata.path, shards); d != nil {
		return d
	}
	if metadata.size > maxMetadata {
		return unsure("%s is larger than the limit of %d GiB; confirm the checkpoint from the training code with muster checkpoint commit",
			metadata.path, maxMetadata>>30)
	}
	return c.inFile(metadata, func(r readerAt) error {
		noteSize := func(shard string, size uint64) { sizes[shard] = max(sizes[shard], size) }
		dir := path.Dir(metadata.path)
		offerSample := func(name []byte, shard string, offset, length uint64) {
			if metadata.size > maxHashed {
				c.picks.Add(dir, name, shard, offset, length)
			}
		}
		read, err := content.ReadItems(io.LimitReader(r, metadata.size+1), noteSize, offerSample)
		c.look.streamed.Add(read)
		return err
	})
}

// checkShards checks the shards that the metadata names. Others are empty or left over, and are never read.
func (c *candidate) checkShards(prefix string, sizes map[string]uint64) *doubt {
	var shards []file
	allSizesKnown := true
	for _, name := range slices.Sorted(maps.Keys(sizes)) {
		f := c.find(prefix + name)
		if f == nil {
			return torn("%s is missing, although .metadata lists it", prefix+name)
		}
		if uint64(f.size) < sizes[name] {
			return torn("%s is torn: it has %d bytes and should have %d", f.path, f.size, sizes[name])
		}
		shards = append(shards, *f)
		allSizesKnown = allSizesKnown && sizes[name] > 0
	}
	if allSizesKnown { // opening thousands of files is slow, and the next attempt waits for it
		return c.someWhole(shards)
	}
	return c.allWhole(shards)
}
