package usage

import (
	"encoding/binary"
	"errors"

	"github.com/muster-hpc/muster/checkpoint"
)

// An encoded job is varints: its id and uid; its account and user, each as a length and the bytes; and for each span the time
// since the previous span's end (or since 1970), its length, and its devices with these flags in the low bits. History stores
// keep this form, so it never changes. From feature level 10 each gpuRun follows: the numbers of an empty span with the kind
// gpuRunKind, then its start, its length and its four sums.
const (
	kindMask   = 0b011
	onGPUsBit  = 0b100
	flagBits   = 3
	gpuRunKind = 3
)

// Encode packs a job into some tens of bytes.
func (j Job) Encode() []byte {
	data := binary.AppendUvarint(nil, uint64(j.ID))
	data = binary.AppendUvarint(data, uint64(j.UID))
	for _, text := range []string{j.Account, j.User} {
		data = binary.AppendUvarint(data, uint64(len(text)))
		data = append(data, text...)
	}
	var previousEnd int64
	for _, span := range j.Spans {
		devices := span.Devices<<flagBits | uint64(span.Kind)
		if span.OnGPUs {
			devices |= onGPUsBit
		}
		data = binary.AppendUvarint(data, uint64(span.Start-previousEnd))
		data = binary.AppendUvarint(data, uint64(span.End-span.Start))
		data = binary.AppendUvarint(data, devices)
		previousEnd = span.End
	}
	for _, run := range j.gpuRuns {
		for _, number := range []uint64{0, 0, gpuRunKind, uint64(run.start), uint64(run.end - run.start), run.sampledMs, run.busyMs, run.maxMemoryMB, run.energyJ} {
			data = binary.AppendUvarint(data, number)
		}
	}
	return data
}

// Decode replaces j by an encoded job, and reuses the memory of j.Spans.
func (j *Job) Decode(data []byte) error {
	d := decoder{rest: data}
	j.ID = uint32(d.readNumber())
	j.UID = uint32(d.readNumber())
	j.Account = d.readText()
	j.User = d.readText()
	j.Spans, j.gpuRuns = j.Spans[:0], j.gpuRuns[:0]
	var previousEnd int64
	for len(d.rest) > 0 {
		start := previousEnd + int64(d.readNumber())
		previousEnd = start + int64(d.readNumber())
		devices := d.readNumber()
		if devices == gpuRunKind {
			j.gpuRuns = append(j.gpuRuns, d.readGPURun())
			continue
		}
		j.Spans = append(j.Spans, checkpoint.Span{
			Start: start, End: previousEnd, Kind: checkpoint.SpanKind(devices & kindMask), Devices: devices >> flagBits, OnGPUs: devices&onGPUsBit != 0,
		})
	}
	if d.isTruncated {
		return errors.New("the usage record of a job is truncated")
	}
	return nil
}

// decoder returns zero values once its data has run out.
type decoder struct {
	rest        []byte
	isTruncated bool
}

func (d *decoder) readNumber() uint64 {
	value, size := binary.Uvarint(d.rest)
	if size <= 0 {
		d.rest, d.isTruncated = nil, true
		return 0
	}
	d.rest = d.rest[size:]
	return value
}

func (d *decoder) readGPURun() gpuRun {
	start := int64(d.readNumber())
	end := start + int64(d.readNumber())
	return gpuRun{start, end, gpuSums{d.readNumber(), d.readNumber(), d.readNumber(), d.readNumber()}}
}

func (d *decoder) readText() string {
	length := d.readNumber()
	if length > uint64(len(d.rest)) {
		d.rest, d.isTruncated = nil, true
		return ""
	}
	text := string(d.rest[:length])
	d.rest = d.rest[length:]
	return text
}
