package checkpoint

import (
	"hash/fnv"
	"path"
)

// HashDirectory returns a number other than 0 for the directory that holds a save. Records that other users may see have it in
// place of the path.
func HashDirectory(save string) uint64 {
	hash := fnv.New64a()
	hash.Write([]byte(path.Dir(save)))
	return hash.Sum64() | 1
}
