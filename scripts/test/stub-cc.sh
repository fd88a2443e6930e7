#!/bin/sh
# Replaces the C compiler and archiver of another platform in the stage `platforms`. It only creates empty output files.
previous=
for argument; do
    case $previous,$argument in
        *,-Fo*) : >>"${argument#-Fo}" ;;
        *,-out:*) : >>"${argument#-out:}" ;;
        -o,* | *.a) : >>"$argument" ;;
    esac
    previous=$argument
done
