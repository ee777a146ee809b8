// Package simplestreams reads the lists of image servers that speak simplestreams, such as images.linuxcontainers.org.
//
// Such a server has static files: an index, which names lists of products, and the files of images. Which image an alias
// means follows from the lists alone, by a pure function. The lists have the hashes of all files. Whoever downloads a file
// must compare them.
package simplestreams
