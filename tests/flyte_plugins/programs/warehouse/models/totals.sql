select bird, sum(seen) as seen from {{ ref('sightings') }} group by bird
