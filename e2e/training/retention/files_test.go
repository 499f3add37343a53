package retention

import (
	"archive/zip"
	"bytes"
	"encoding/binary"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/muster-hpc/muster/checkpoint/store"
)

func TestMain(m *testing.M) {
	store.Main()
	os.Exit(m.Run())
}

// disk writes checkpoints in the formats of the frameworks. Full states and weights are of about the same size, so that only their contents
// tell them apart.
type disk struct {
	t *testing.T
	// now is the modification time of the next file; each file advances it.
	now time.Time
}

func (d *disk) check(err error) {
	d.t.Helper()
	if err != nil {
		d.t.Fatal(err)
	}
}

func (d *disk) write(path string, data []byte) {
	d.t.Helper()
	d.now = d.now.Add(time.Second)
	d.check(os.MkdirAll(filepath.Dir(path), 0o755))
	d.check(os.WriteFile(path, data, 0o644))
	d.check(os.Chtimes(path, d.now, d.now))
}

func pickledString(s string) []byte {
	return append(binary.LittleEndian.AppendUint32([]byte{'X'}, uint32(len(s))), s...)
}

// torchArchive is what torch.save writes for a dictionary with a global_step, unless that is 0, and these strings.
func (d *disk) torchArchive(step uint64, words ...string) []byte {
	structure := []byte("\x80\x02(")
	if step > 0 {
		structure = binary.LittleEndian.AppendUint32(append(append(structure, pickledString("global_step")...), 'J'), uint32(step))
	}
	for _, w := range words {
		structure = append(structure, pickledString(w)...)
	}
	var b bytes.Buffer
	archive := zip.NewWriter(&b)
	for i, data := range [][]byte{append(structure, "t."...), bytes.Repeat([]byte{7}, 4000)} {
		w, err := archive.CreateHeader(&zip.FileHeader{Name: []string{"archive/data.pkl", "archive/data/0"}[i], Method: zip.Store})
		d.check(err)
		_, err = w.Write(data)
		d.check(err)
	}
	d.check(archive.Close())
	return b.Bytes()
}

func (d *disk) torchSave(path string) { d.write(path, d.torchArchive(0, "model", "param_groups")) }

func (d *disk) safetensors(path string) {
	header := `{"layer.weight":{"dtype":"F32","shape":[1000],"data_offsets":[0,4000]}}`
	d.write(path, append(append(binary.LittleEndian.AppendUint64(nil, uint64(len(header))), header...), make([]byte, 4000)...))
}

// distributed writes a PyTorch distributed checkpoint. Like a real one, its .metadata has the keys and its own path.
func (d *disk) distributed(dir string, withOptimizer bool) {
	d.write(dir+"/__0_0.distcp", d.torchArchive(0))
	words := []string{"layers.0.weight", "/runs/optim_sweep/checkpoint", "relative_path", "__0_0.distcp"}
	if withOptimizer {
		words = append([]string{"optimizer.state.layers.0.weight.exp_avg"}, words...)
	}
	metadata := []byte("\x80\x02(")
	for _, w := range words {
		metadata = append(metadata, pickledString(w)...)
	}
	d.write(dir+"/.metadata", append(metadata, "t."...))
}

// trainer writes a checkpoint of Hugging Face Trainer whose loss has overflowed. best is empty if there is no best model.
func (d *disk) trainer(dir string, step uint64, best string) {
	d.safetensors(dir + "/model.safetensors")
	for _, name := range []string{"optimizer.pt", "scheduler.pt", "rng_state.pth", "training_args.bin"} {
		d.torchSave(dir + "/" + name)
	}
	named := "null"
	if best != "" {
		named = fmt.Sprintf("%q", best)
	}
	d.write(dir+"/trainer_state.json", fmt.Appendf(nil,
		`{"best_metric": NaN, "best_model_checkpoint": %s, "global_step": %d, "log_history": [{"grad_norm": Infinity}]}`, named, step))
}

func (d *disk) lightning(path string, step uint64, best string) {
	d.write(path, d.torchArchive(step, "state_dict", "optimizer_states", "param_groups", "best_model_path", best))
}

func exists(path string) bool {
	_, err := os.Lstat(path)
	return err == nil
}

// matching returns what a pattern matches below a directory, relative to it.
func matching(dir string, patterns ...string) string {
	var all []string
	for _, pattern := range patterns {
		paths, _ := filepath.Glob(filepath.Join(dir, pattern))
		all = append(all, paths...)
	}
	return strings.ReplaceAll(strings.Join(all, " "), dir+"/", "")
}
