// Package oci resolves the names of images in OCI registries, reads image archives, and converts their images into split images.
//
// Invariants:
//
//   - Every request uses HTTPS and the caller's transport, also those that follow a redirect or ask for a token.
//   - Credentials come only from the caller, and appear in no error.
//   - A manifest or configuration is used only after its digest was checked.
//   - Applying layers changes nothing outside the given directory, creates no device node, and has bounded costs.
//   - The same name and manifest convert to the same bytes, at any time.
//
// The package knows nothing of projects, nor of where images are kept. The caller downloads the layers.
package oci
