// Package tensors looks inside a checkpoint: it samples the weights for NaN, and reads the step that torch.save has stored.
// It knows safetensors, torch.save, PyTorch's distributed format and Orbax.
//
// Invariants:
//   - A call reads at most maxBytes, whatever the files say about themselves.
//   - Pickles are parsed into inert values. Nothing that they name is looked up or called.
//   - In doubt the verdict is Unknown, because NaN stops a training, and Finite lets retention delete older checkpoints.
//
// It is called by checkpoint/layout, and reads only through the interfaces of package io.
package tensors
