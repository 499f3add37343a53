package sched

import (
	"reflect"
	"testing"
)

// queryAndShape submits a job and returns its query and its shape in its first partition. It is for tests of single
// parts of a pass that has begun.
func queryAndShape(v *View, j Job) (*query, *classShape) {
	v.SetJob(j)
	queued := v.jobs[j.ID]
	return queryFor(queued), &v.shapesOf(queued.class, queued)[0]
}

func nodesOf(v *View, picks []pick) (ids []NodeID) {
	for _, p := range picks {
		ids = append(ids, v.idx.nodes[p.slot].ID)
	}
	return ids
}

// A part gets what it needs as fields and arguments. With the pass or the View in reach it could read anything.
func TestNoPartRefersToThePassOrTheView(t *testing.T) {
	pass, view := reflect.TypeFor[pass](), reflect.TypeFor[View]()
	// Decisions keeps the View for its exported methods.
	visited := map[reflect.Type]bool{reflect.TypeFor[Decisions](): true}
	var visit func(typ reflect.Type, path string)
	visit = func(typ reflect.Type, path string) {
		if typ == pass || typ == view {
			t.Errorf("%s refers to %s", path, typ)
			return
		}
		if visited[typ] {
			return
		}
		visited[typ] = true
		switch typ.Kind() {
		case reflect.Pointer, reflect.Slice, reflect.Array, reflect.Map:
			visit(typ.Elem(), path)
		case reflect.Struct:
			for i := range typ.NumField() {
				visit(typ.Field(i).Type, path+"."+typ.Field(i).Name)
			}
		default:
		}
	}
	for i := range pass.NumField() {
		if field := pass.Field(i); field.Name != "view" {
			visit(field.Type, field.Name)
		}
	}
}
