apiVersion: v2
name: region
description: Holds the CretoCluster of one region, as a chart of its owner would.
version: 0.0.0
