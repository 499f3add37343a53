package tensors

import (
	"bytes"
	"io"
	"path"
)

// listDistributed lists a checkpoint in PyTorch's distributed format. Its shards are archives of torch.save in a row, one for each tensor,
// and the pickle .metadata has their names and places.
func (d *directory) listDistributed(metadata File) ([]tensor, error) {
	dir := path.Dir(metadata.Path)
	if picked := d.listPicked(dir); len(picked) > 0 {
		return picked, nil
	}
	if metadata.Size > int64(d.left/2) { // It grows with the number of ranks, to hundreds of megabytes.
		return d.listUnnamed(dir), nil
	}
	root, err := parsePickle(d.open(metadata))
	if err != nil {
		return nil, err
	}
	var listed []tensor
	for index, place := range asObject(root.get("storage_data")).entries() {
		listed = append(listed, tensor{as[string](asObject(index).get("fqn")), func() (window, error) {
			place := asObject(place)
			shard := d.find(path.Join(dir, as[string](place.get("relative_path"))))
			return readItem(section(shard, as[int64](place.get("offset")), as[int64](place.get("length"))))
		}})
	}
	return listed, nil
}

// readItem reads one archive of a shard, unless that holds something else than a tensor.
func readItem(item *io.SectionReader) (window, error) {
	a, err := openArchive(item)
	if err != nil {
		return window{}, err
	}
	if v, isTensor := viewOf(a.root); isTensor && len(v.shape) > 0 {
		return a.read(v)
	}
	return window{}, nil
}

// listUnnamed lists the last archives of some shards, without the metadata.
func (d *directory) listUnnamed(dir string) (listed []tensor) {
	var shards []File
	for _, f := range d.files {
		if path.Ext(f.Path) == ".distcp" && path.Dir(f.Path) == dir {
			shards = append(shards, f)
		}
	}
	shards = spread(shards, maxSources, d.picks.Variation)
	for _, f := range shards {
		rest := d.open(f)
		for range maxPerRole / len(shards) {
			item := lastArchive(rest)
			if item.Size() == 0 {
				break
			}
			listed = append(listed, tensor{read: func() (window, error) { return readItem(item) }})
			rest = section(d.open(f), 0, rest.Size()-item.Size())
		}
	}
	return listed
}

// lastArchive returns the archive with which a shard ends; it is empty if there is none. PyTorch ends each archive with the records of
// ZIP64, which give the size of the central directory before them, and its offset in the archive.
func lastArchive(shard *io.SectionReader) *io.SectionReader {
	const endRecords = 56 + 20 + 22
	end, err := readAt(shard, shard.Size()-endRecords, endRecords)
	if err != nil || !bytes.HasPrefix(end, []byte("PK\x06\x06")) {
		return section(shard, 0, 0)
	}
	length := int64(littleEndian(end[40:48])+littleEndian(end[48:56])) + endRecords
	return section(shard, shard.Size()-length, length)
}
