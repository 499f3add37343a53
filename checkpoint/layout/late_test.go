package layout

import (
	"testing"
	"time"
)

func TestAClockThatIsAheadCondemnsNoSave(t *testing.T) {
	tree := newTree()
	save := func(step int) string {
		tree.pause()
		dir := shapeOf("Megatron-Core").save(tree, step)
		late := tree.MapFS[dir+"/__1_0.distcp"]
		late.ModTime = late.ModTime.Add(45 * time.Second)
		return dir
	}
	shapeOf("Megatron-Core").save(tree, 100)
	first := save(200)
	tree.wantVerdict(t, Options{}, first, unknown, "a clock is ahead")
	second := save(300)
	tree.wantVerdict(t, Options{}, first, complete, "")
	tree.wantVerdict(t, Options{}, second, complete, "")
	tree.truncate(second+"/__0_0.distcp", 10)
	tree.wantVerdict(t, Options{}, second, partial, "__0_0.distcp is torn")
}

func TestLateDataUnderARecordedSavesMarkIsTorn(t *testing.T) {
	tree := newTree()
	tree.distributed("last")
	sound := tree.look(Options{})[0]
	o := Options{Recorded: map[string]Recorded{"/shared/run/last": {Manifest: sound.Manifest, Saved: sound.Last}}}
	tree.pause()
	tree.write("last/__0_0.distcp", shard())
	tree.wantVerdict(t, o, "last", partial, "a save over this checkpoint did not finish")

	tree.distributed("last") // The save ends, and one of its clocks is ahead.
	tree.MapFS["last/__1_0.distcp"].ModTime = tree.clock.Add(45 * time.Second)
	tree.wantVerdict(t, o, "last", unknown, "a clock is ahead")
}
