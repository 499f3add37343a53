// Package disaster tests restores, recoveries and changes of address on installed hosts. It follows docs/operator/recovery.md.
package disaster
