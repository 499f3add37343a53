package table

// Visits is for tests that count work instead of timing it. Tables and indexes that are made while it is set add to it each item that
// they look up, store, delete or yield. Their clones, which other goroutines read, do not.
var Visits *uint64

type countingTree[T any] struct {
	tree[T]
	visits *uint64
}

func (c countingTree[T]) ReplaceOrInsert(item T) (T, bool) {
	*c.visits++
	return c.tree.ReplaceOrInsert(item)
}

func (c countingTree[T]) Delete(item T) (T, bool) {
	*c.visits++
	return c.tree.Delete(item)
}

func (c countingTree[T]) Get(item T) (T, bool) {
	*c.visits++
	return c.tree.Get(item)
}

func (c countingTree[T]) ascend(yield func(T) bool) { c.tree.ascend(c.counting(yield)) }

func (c countingTree[T]) ascendFrom(from T, yield func(T) bool) {
	c.tree.ascendFrom(from, c.counting(yield))
}

func (c countingTree[T]) counting(yield func(T) bool) func(T) bool {
	return func(item T) bool {
		*c.visits++
		return yield(item)
	}
}
