// Package yamlproto reads and writes protobuf messages as YAML that people type. JSON is read as YAML.
//
// The mapping comes from the descriptors, so a new field needs no code:
//
//   - A key is the field's name in any case, with or without "_" and "-". The suffixes "_s", "_ms" and "_mb" and the prefix
//     "is_" may be left out.
//   - Fields with those suffixes take durations ("48h", "2-00:00:00") and sizes ("64G").
//   - An enum value is its name without the prefix, in any case.
//   - The field's type decides how a scalar is read, never YAML's guess: "no" and "007" can be names.
//   - A list of messages that begin with a name may be a mapping by name, and an entry may be just its name.
//   - The rules for findings may be a mapping, as in a policy file: {nan-loss: warn}.
//
// Invariants: every error names the file and the line; an unknown or repeated key is an error; what Marshal writes reads back
// to an equal message, apart from blanks around names.
package yamlproto
