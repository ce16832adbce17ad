apiVersion: v2
name: wingbeat
description: A back end for the Flyte 2 SDK, or a replacement for Flyte's executor
version: 0.6.0
appVersion: 0.6.0
