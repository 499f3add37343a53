package table

import "github.com/google/btree"

// tree is the part of a B-tree that tables and indexes use. It is an interface for the sake of the build: the compiler generates all
// methods of a generic type again in each package that can reach the type, and fsm.View has thirty kinds of B-tree. That took seven
// seconds for each of some sixty packages.
type tree[T any] interface {
	ReplaceOrInsert(item T) (T, bool)
	Delete(item T) (T, bool)
	Get(item T) (T, bool)
	Min() (T, bool)
	Len() int
	ascend(yield func(T) bool)
	ascendFrom(from T, yield func(T) bool)
	descendFrom(from T, yield func(T) bool)
	clone() tree[T]
}

type bTree[T any] struct{ *btree.BTreeG[T] }

func newTree[T any](less func(a, b T) bool) tree[T] { return bTree[T]{btree.NewG(degree, less)} }

func (b bTree[T]) ascend(yield func(T) bool)              { b.Ascend(yield) }
func (b bTree[T]) ascendFrom(from T, yield func(T) bool)  { b.AscendGreaterOrEqual(from, yield) }
func (b bTree[T]) descendFrom(from T, yield func(T) bool) { b.DescendLessOrEqual(from, yield) }
func (b bTree[T]) clone() tree[T]                         { return bTree[T]{b.Clone()} }
