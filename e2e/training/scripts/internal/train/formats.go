package main

import (
	"archive/zip"
	"bytes"
	"encoding/binary"
	"fmt"
	"math"
	"os"
	"path/filepath"
)

// This file imitates the files of Trainer and of torch.save. Only Trainer's have weights that Muster can sample, so in the other
// layouts only the log shows a NaN.

const (
	stateFormat  = "<state %d %s >"
	trainerState = "trainer_state.json"
)

func (s state) String() string { return fmt.Sprintf(stateFormat, s.step, s.weights) }

// load finds the state in a save. It is written last, so a torn save lacks it.
func load(path string) (s state, isWhole bool) {
	data, err := os.ReadFile(path)
	if err != nil {
		data, _ = os.ReadFile(filepath.Join(path, trainerState)) // A missing file has no state either.
	}
	start := max(0, bytes.Index(data, []byte("<state ")))
	_, err = fmt.Sscanf(string(data[start:]), stateFormat, &s.step, &s.weights)
	return s, err == nil
}

// write writes a save in place, and calls halfway in the middle of that.
func write(path string, s state, halfway func()) {
	archive := torchArchive(s)
	if *layout != "trainer" {
		check(os.WriteFile(path, archive[:len(archive)/2], 0o644))
		halfway()
		check(os.WriteFile(path, archive, 0o644))
		return
	}
	check(os.RemoveAll(path))
	check(os.Mkdir(path, 0o755))
	check(os.WriteFile(filepath.Join(path, "model.safetensors"), safetensors(s), 0o644))
	halfway()
	check(os.WriteFile(filepath.Join(path, "optimizer.pt"), archive, 0o644))
	text := fmt.Appendf(nil, `{"global_step": %d, "trial_name": "%v"}`, s.step**perStep, s)
	check(os.WriteFile(filepath.Join(path, trainerState), text, 0o644))
}

func torchArchive(s state) []byte {
	pickle := []byte("\x80\x02(")
	for _, word := range []string{"model", "optimizer", "param_groups"} {
		pickle = append(binary.LittleEndian.AppendUint32(append(pickle, 'X'), uint32(len(word))), word...)
	}
	var file bytes.Buffer
	archive := zip.NewWriter(&file)
	add := func(name string, data []byte) {
		member, err := archive.CreateHeader(&zip.FileHeader{Name: name, Method: zip.Store})
		check(err)
		_, err = member.Write(data)
		check(err)
	}
	add("archive/data.pkl", append(pickle, "t."...))
	add("archive/data/0", append(make([]byte, 4000), s.String()...))
	check(archive.Close())
	return file.Bytes()
}

func safetensors(s state) []byte {
	const header = `{"layer.weight":{"dtype":"F32","shape":[1000],"data_offsets":[0,4000]}}`
	value := float32(0.5)
	if s.weights == nan {
		value = float32(math.NaN())
	}
	values := bytes.Repeat(binary.LittleEndian.AppendUint32(nil, math.Float32bits(value)), 1000)
	return append(append(binary.LittleEndian.AppendUint64(nil, uint64(len(header))), header...), values...)
}
