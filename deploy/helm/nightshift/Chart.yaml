apiVersion: v2
name: nightshift
description: A Nightshift coordinator and its ephemeral workers
version: 0.7.0
appVersion: 0.7.0
