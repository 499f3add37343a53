package layout

import (
	"fmt"
	"testing"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// The names and numbers are those of DeepSpeed 0.19's runtime/engine.py, for eight ranks.
func TestDeepSpeedSavesWithoutAFullGridOfRanks(t *testing.T) {
	world := []pair{{"dp_world_size", 8}, {"mp_world_size", 1}}
	for name, c := range map[string]struct {
		writers, sequenceSize int
		isStage3              bool
		model, optimizer      []pair
		verdict               apiv1.CheckpointVerdict
	}{
		"Ulysses":                          {writers: 8, sequenceSize: 2, model: world, verdict: complete},
		"Ulysses with ZeRO-3":              {writers: 8, sequenceSize: 2, isStage3: true, model: world, verdict: complete},
		"Ulysses without its last rank":    {writers: 7, sequenceSize: 2, model: world, verdict: partial},
		"Ulysses with unread world sizes":  {writers: 8, sequenceSize: 2, verdict: unknown},
		"half of a tensor-parallel save":   {writers: 8, sequenceSize: 2, model: []pair{{"dp_world_size", 8}, {"mp_world_size", 2}}, verdict: partial},
		"MiCS":                             {writers: 4, isStage3: true, model: append(world, pair{"mics_shard_size", 4}), verdict: complete},
		"MiCS with its options in a file":  {writers: 4, isStage3: true, model: world, optimizer: []pair{{"partition_count", 4}}, verdict: complete},
		"MiCS without its last rank":       {writers: 3, isStage3: true, model: append(world, pair{"mics_shard_size", 4}), verdict: partial},
		"ZeRO-3 without its second node":   {writers: 4, isStage3: true, model: world, optimizer: []pair{{"partition_count", 8}}, verdict: partial},
		"ZeRO-2, which has no shard group": {writers: 4, model: append(world, pair{"mics_shard_size", 4}), verdict: partial},
	} {
		t.Run(name, func(t *testing.T) {
			tree := newTree()
			for rank := range c.writers {
				part := fmt.Sprintf("zero_pp_rank_%d_mp_rank_%02d", rank, rank%max(c.sequenceSize, 1))
				model := "mp_rank_00"
				if c.isStage3 {
					model = part
				}
				tree.write("global_step100/"+model+"_model_states.pt", saved(c.model...))
				tree.write("global_step100/bf16_"+part+"_optim_states.pt", saved(c.optimizer...))
			}
			tree.text("latest", "global_step100")
			tree.wantVerdict(t, Options{}, "global_step100", c.verdict, "")
		})
	}
}
