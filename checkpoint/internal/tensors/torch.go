package tensors

import (
	"archive/zip"
	"io"
	"strings"
)

// maxDepth bounds the nesting that is searched for tensors. Each level of a pickled module takes three.
const maxDepth = 64

// archive is what torch.save writes: an uncompressed ZIP file with the pickle NAME/data.pkl, and NAME/data/KEY for each storage.
type archive struct {
	file    *io.SectionReader
	members map[string]*zip.File
	root    *object
}

func openArchive(file *io.SectionReader) (*archive, error) {
	listed, err := zip.NewReader(file, file.Size())
	if err != nil {
		return nil, err
	}
	a := &archive{file: file, members: map[string]*zip.File{}}
	for _, member := range listed.File {
		_, name, _ := strings.Cut(member.Name, "/")
		a.members[name] = member
	}
	if order := a.members["byteorder"]; order != nil && order.UncompressedSize64 != uint64(len("little")) {
		return nil, errMalformed
	}
	pickle, err := a.open("data.pkl")
	if err != nil {
		return nil, err
	}
	a.root, err = parsePickle(pickle)
	return a, err
}

func (a *archive) open(name string) (*io.SectionReader, error) {
	member := a.members[name]
	if member == nil || member.Method != zip.Store {
		return nil, errMalformed
	}
	offset, err := member.DataOffset()
	return section(a.file, offset, int64(member.UncompressedSize64)), err
}

func listArchive(file *io.SectionReader) ([]tensor, error) {
	a, err := openArchive(file)
	if err != nil {
		return nil, err
	}
	var listed []tensor
	a.walk(func(name string, v view) {
		if len(v.shape) > 0 {
			listed = append(listed, tensor{name, func() (window, error) { return a.read(v) }})
		}
	})
	return listed, nil
}

// walk visits each floating-point tensor once.
func (a *archive) walk(visit func(name string, v view)) {
	seen := map[*object]bool{}
	var search func(name string, value any, depth int)
	search = func(name string, value any, depth int) {
		o, isObject := value.(*object)
		if !isObject || seen[o] || depth > maxDepth || len(name) > maxName {
			return
		}
		seen[o] = true
		if v, isTensor := viewOf(o); isTensor {
			visit(name, v)
			return
		}
		for key, member := range o.entries() {
			search(name+"."+as[string](key), member, depth+1)
		}
		for _, item := range o.items {
			search(name, item, depth+1)
		}
		search(name, o.state, depth+1)
	}
	search("", a.root, 0)
}

// view says which values of a storage are a tensor's.
type view struct {
	floatType
	storage        string
	offset         int64
	shape, strides []any
}

// viewOf reads a call of _rebuild_tensor_v2(("storage", type, key, ...), offset, shape, strides, ...). Other functions rebuild quantised
// and 8-bit tensors.
func viewOf(call *object) (view, bool) {
	storage := asObject(call.item(0))
	t, isFloat := floatTypes[as[string](storage.item(1))]
	v := view{
		floatType: t, storage: as[string](storage.item(2)), offset: as[int64](call.item(1)),
		shape: asObject(call.item(2)).items, strides: asObject(call.item(3)).items,
	}
	return v, call.maker == "_rebuild_tensor_v2" && isFloat && len(v.shape) == len(v.strides)
}

// read reads nothing of a view with gaps, because the values in them are not the tensor's.
func (a *archive) read(v view) (window, error) {
	count, span := int64(1), int64(1)
	for i, size := range v.shape {
		count *= as[int64](size)
		span += (as[int64](size) - 1) * as[int64](v.strides[i])
	}
	if count != span {
		return window{}, nil
	}
	storage, err := a.open("data/" + v.storage)
	if err != nil {
		return window{}, err
	}
	return readMiddle(section(storage, v.offset*v.bytes, count*v.bytes), v.floatType)
}
