package sched

import (
	"reflect"
	"testing"
)

// Jobs of one class share one shape, so a field that misses the class key gives a job another job's request.
func TestEveryRequestFieldReachesTheClassKey(t *testing.T) {
	checkKeysDiffer(t, reflect.TypeFor[Request](), nil, func(v reflect.Value) string {
		return string(appendClassKey(nil, &Job{Request: v.Interface().(Request)}))
	})
}

func TestEveryJobFieldReachesTheClassKeyOrIsPerJob(t *testing.T) {
	// The planner reads these from each job, never from its class.
	perJob := map[string]bool{
		"ID": true, "Attempt": true, "Priority": true, "Ahead": true, "Elements": true, "Held": true, "Cleaning": true,
		"BeginAt": true, "RetryAt": true, "Keep": true, "Shown": true,
	}
	checkKeysDiffer(t, reflect.TypeFor[Job](), perJob, func(v reflect.Value) string {
		j := v.Interface().(Job)
		return string(appendClassKey(nil, &j))
	})
}

// checkKeysDiffer sets one field of a struct type at a time. All keys must differ, also from that of the zero value.
func checkKeysDiffer(t *testing.T, typ reflect.Type, skip map[string]bool, key func(reflect.Value) string) {
	seen := map[string]string{key(reflect.Zero(typ)): "the zero value"}
	for _, v := range fieldVariants(t, typ, skip, 2) {
		k := key(v.value)
		if other, same := seen[k]; same {
			t.Errorf("%s%s has the same class key as %s: add the field to appendClassKey in queue.go", typ.Name(), v.path, other)
		}
		seen[k] = typ.Name() + v.path
	}
}

// variant is a value with one leaf that is not zero.
type variant struct {
	path  string
	value reflect.Value
}

// variants returns a variant for every leaf of a type. depth bounds the nesting of slices, which Components needs.
func variants(t *testing.T, typ reflect.Type, depth int) (all []variant) {
	leaf := func(path string, value reflect.Value) variant { return variant{path, value.Convert(typ)} }
	switch typ.Kind() {
	case reflect.Bool:
		return []variant{leaf("", reflect.ValueOf(true))}
	case reflect.Int64, reflect.Uint8, reflect.Uint32, reflect.Uint64:
		return []variant{leaf("", reflect.ValueOf(1))}
	case reflect.String:
		return []variant{leaf("=a", reflect.ValueOf("a")), leaf("=b", reflect.ValueOf("b"))}
	case reflect.Struct:
		return fieldVariants(t, typ, nil, depth)
	case reflect.Slice:
		if depth == 0 {
			return nil
		}
		all = append(all, variant{"[0]", reflect.MakeSlice(typ, 1, 1)})
		for _, v := range variants(t, typ.Elem(), depth-1) {
			all = append(all, variant{"[0]" + v.path, reflect.Append(reflect.Zero(typ), v.value)})
		}
		return all
	}
	t.Fatalf("this test cannot make values of type %s yet", typ)
	return nil
}

func fieldVariants(t *testing.T, typ reflect.Type, skip map[string]bool, depth int) (all []variant) {
	for i := range typ.NumField() {
		field := typ.Field(i)
		if skip[field.Name] {
			continue
		}
		for _, v := range variants(t, field.Type, depth) {
			whole := reflect.New(typ).Elem()
			whole.Field(i).Set(v.value)
			all = append(all, variant{"." + field.Name + v.path, whole})
		}
	}
	return all
}
