package layout

import (
	"io/fs"

	"github.com/muster-hpc/muster/checkpoint"
	"github.com/muster-hpc/muster/checkpoint/internal/tensors"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

var weightsByVerdict = map[tensors.Verdict]apiv1.CheckpointWeights{
	tensors.Finite: apiv1.CheckpointWeights_CHECKPOINT_WEIGHTS_FINITE,
	tensors.NaN:    apiv1.CheckpointWeights_CHECKPOINT_WEIGHTS_NAN,
}

// sampleWeights samples a candidate that has been judged.
func (c *candidate) sampleWeights(judged checkpoint.Found) apiv1.CheckpointWeights {
	files := make([]tensors.File, len(c.files))
	for i, f := range c.files {
		data := &lazyFile{look: c.look, path: c.on(f.path)}
		defer data.close()
		files[i] = tensors.File{Path: f.path, Size: f.size, Data: data}
	}
	isTrainingState := judged.Verdict == complete && !judged.WeightsOnly
	return weightsByVerdict[tensors.Sample(files, &c.picks, isTrainingState)]
}

// lazyFile is opened by its first read, because a sample reads few of a checkpoint's files.
type lazyFile struct {
	look   *look
	path   string
	opened fs.File
}

func (f *lazyFile) ReadAt(p []byte, offset int64) (int, error) {
	if f.opened == nil {
		opened, err := f.look.open(f.path)
		if err != nil {
			return 0, err
		}
		f.opened = opened
	}
	return readerAt{f.look, f.opened}.ReadAt(p, offset)
}

func (f *lazyFile) close() {
	if f.opened != nil {
		f.opened.Close()
	}
}
