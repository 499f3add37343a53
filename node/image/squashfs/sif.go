package squashfs

import (
	"encoding/binary"
	"io"
)

// sifHeader begins a file in the Singularity Image Format, which holds a squashfs file system among other objects.
type sifHeader struct {
	_           [32]byte
	Magic       [10]byte
	_           [46]byte
	Objects     int64
	TableOffset int64
}

// sifObject is an entry of the file's table. PartitionType has its meaning only in a partition.
type sifObject struct {
	Type          int32
	IsUsed        bool
	_             [12]byte
	Offset        int64
	_             [180]byte
	PartitionType int32
	_             [376]byte
}

const (
	sifMagic            = "SIF_MAGIC\x00"
	sifPartition        = 0x4004
	sifPrimaryPartition = 2
	// maxSIFObjects bounds the search. Apptainer's tables have 48 entries.
	maxSIFObjects = 4096
)

// findSIFRoot returns the offset of the root file system in a SIF file, and 0 for any other file.
func findSIFRoot(file io.ReaderAt) (int64, error) {
	var header sifHeader
	err := binary.Read(io.NewSectionReader(file, 0, int64(binary.Size(header))), binary.LittleEndian, &header)
	if err != nil || string(header.Magic[:]) != sifMagic || header.TableOffset < 0 {
		return 0, err
	}
	var object sifObject
	table := io.NewSectionReader(file, header.TableOffset, maxSIFObjects*int64(binary.Size(object)))
	for range header.Objects {
		if err := binary.Read(table, binary.LittleEndian, &object); err != nil {
			return 0, err
		}
		if object.IsUsed && object.Type == sifPartition && object.PartitionType == sifPrimaryPartition {
			return object.Offset, nil
		}
	}
	return 0, nil
}
