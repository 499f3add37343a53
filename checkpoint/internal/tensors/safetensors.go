package tensors

import (
	"encoding/json"
	"io"
	"maps"
	"slices"
)

// listSafetensors lists a file that has the length of a JSON header, the header, and the values.
func listSafetensors(r *io.SectionReader) ([]tensor, error) {
	const lengthBytes = 8
	length, err := readAt(r, 0, lengthBytes)
	if err != nil {
		return nil, err
	}
	header, err := readAt(r, lengthBytes, int64(littleEndian(length)))
	if err != nil {
		return nil, err
	}
	var entries map[string]json.RawMessage
	if err := json.Unmarshal(header, &entries); err != nil {
		return nil, err
	}
	var listed []tensor
	for _, name := range slices.Sorted(maps.Keys(entries)) {
		var entry struct {
			Type    string   `json:"dtype"`
			Shape   []int64  `json:"shape"`
			Offsets [2]int64 `json:"data_offsets"`
		}
		isTensor := json.Unmarshal(entries[name], &entry) == nil && len(entry.Shape) > 0
		if t, isFloat := floatTypes[entry.Type]; isTensor && isFloat {
			values := section(r, lengthBytes+int64(len(header))+entry.Offsets[0], entry.Offsets[1]-entry.Offsets[0])
			listed = append(listed, tensor{name, func() (window, error) { return readMiddle(values, t) }})
		}
	}
	return listed, nil
}
