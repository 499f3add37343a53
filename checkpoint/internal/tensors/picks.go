package tensors

import "path"

// maxPicks leaves enough of each role, even if most of a checkpoint's items are no weights.
const maxPicks = 2048

// Picks are items from all over a distributed checkpoint whose metadata is too large for Sample to read. The caller adds
// them while it parses that anyway.
type Picks struct {
	// Variation decides which items, and which files of other formats, are sampled. It should differ from save to save, so
	// that a NaN in a few ranks is found in time.
	Variation uint64
	items     []item
	seen      uint64
}

// item is a tensor's part in a shard. dir is where the shard lies in the checkpoint.
type item struct {
	name, dir, shard string
	offset, length   int64
}

// Add takes in the next item of the metadata in a directory. Each has the same chance to be among the picks in the end.
func (p *Picks) Add(dir string, name []byte, shard string, offset, length uint64) {
	place := p.seen
	if p.seen++; place < maxPicks {
		p.items = append(p.items, item{})
	} else if place = scramble(p.Variation+p.seen) % p.seen; place >= maxPicks {
		return
	}
	p.items[place] = item{string(name), path.Clean(dir), shard, int64(offset), int64(length)}
}

// IsEmpty reports whether no item has been added.
func (p *Picks) IsEmpty() bool { return p.seen == 0 }

// scramble is the output function of the generator SplitMix64.
func scramble(n uint64) uint64 {
	n *= 0x9e3779b97f4a7c15
	n = (n ^ n>>30) * 0xbf58476d1ce4e5b9
	n = (n ^ n>>27) * 0x94d049bb133111eb
	return n ^ n>>31
}

// listPicked returns the picks from the shards in a directory.
func (d *directory) listPicked(dir string) (listed []tensor) {
	for i := range d.picks.items { // The first items are picked in their order, so where the list begins varies too.
		one := d.picks.items[(uint64(i)+d.picks.Variation>>1)%uint64(len(d.picks.items))]
		if one.dir == dir {
			listed = append(listed, tensor{one.name, func() (window, error) {
				return readItem(section(d.find(path.Join(dir, one.shard)), one.offset, one.length))
			}})
		}
	}
	return listed
}
