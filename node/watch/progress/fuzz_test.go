package progress

import (
	"bytes"
	"math"
	"testing"
	"time"

	"google.golang.org/protobuf/encoding/protodelim"

	"github.com/muster-hpc/muster/node/watch/trainlog"
	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"
)

// FuzzPolicyHeartbeats sends any series of heartbeats, a second apart, to both of their readers. Finite losses never
// fail a job, and no silence is excused for ever.
func FuzzPolicyHeartbeats(f *testing.F) {
	for _, series := range [][]*nodev1.HeartbeatRequest{
		{{LoadedStep: new(uint64(70)), TotalSteps: 90}, {Step: 71, Loss: new(2.5)}, {Step: 72, Loss: new(2.4), Rank: new(uint32(1))}},
		{{Step: 1, Loss: new(2.5)}, {Step: 2, Loss: new(math.NaN())}, {Step: 3, Loss: new(math.Inf(1))}, {Step: 1, Loss: new(0.0)}},
		{{Step: 7, SilenceS: math.MaxUint32}, {Step: 7}, {Loss: new(-math.MaxFloat64)}, {Step: math.MaxUint64, TotalSteps: 1}},
		{{LoadedStep: new(uint64(math.MaxUint64 - 1))}},
	} {
		var encoded bytes.Buffer
		for _, beat := range series {
			if _, err := protodelim.MarshalTo(&encoded, beat); err != nil {
				f.Fatal(err)
			}
		}
		f.Add(encoded.Bytes())
	}
	f.Fuzz(func(t *testing.T, encoded []byte) {
		play(t, func(s *scene) {
			s.w.Tend(Attempt{Name: "a", Rules: Rules{Hang: within5m}})
			scanner, areLossesFinite := trainlog.NewScanner(trainlog.Patterns{}), true
			reader, beat := bytes.NewReader(encoded), new(nodev1.HeartbeatRequest)
			for (protodelim.UnmarshalOptions{MaxSize: 1 << 10}).UnmarshalFrom(reader, beat) == nil {
				s.send(beat)
				scanner.Hear(trainlog.Beat{Step: beat.Step, Total: beat.TotalSteps, Loss: beat.Loss, Time: time.Now()})
				areLossesFinite = areLossesFinite && !math.IsNaN(beat.GetLoss()) && !math.IsInf(beat.GetLoss(), 0)
				time.Sleep(time.Second)
			}
			if failure := scanner.Summarize().Failure; failure != nil && areLossesFinite {
				s.t.Errorf("finite losses have failed the job: %+v", failure)
			}
			if extent, _ := scanner.TakeExtent(); extent.Total > 0 && extent.Step > extent.Total {
				s.t.Errorf("the training is beyond its end: %+v", extent)
			}
			s.w.mu.Lock()
			defer s.w.mu.Unlock()
			a := s.w.attempts["a"]
			if a.announcedFor() > maxSilence {
				s.t.Errorf("a silence of %v is excused", a.announcedFor())
			}
			if first := a.training.firstSteps; len(first) > 2 || len(first) == 2 && first[0] >= first[1] {
				s.t.Errorf("the first steps are %v", first)
			}
		})
	})
}
