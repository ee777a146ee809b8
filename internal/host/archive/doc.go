// Package archive writes the files of containers to directories, and reads them from there.
//
// A Tree unpacks the entries of a tar, which may be hostile, and Pack creates one.
//
// Nothing here follows a symbolic link, whether it is in a tar or a container creates it while its files are read.
package archive
