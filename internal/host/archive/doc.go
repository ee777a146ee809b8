// Package archive writes the files of containers to directories, and reads them from there.
//
// A Tree unpacks the entries of a tar, which may be hostile, and Pack creates one. Send and Receive are the ends of the stream
// with which earlier releases copy a volume between members.
//
// Nothing here follows a symbolic link, whether it is in a tar or a container creates it while its files are read.
package archive
